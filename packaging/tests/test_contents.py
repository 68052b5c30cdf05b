"""What the packages hold beside the binary."""

import os
from pathlib import Path

import pytest
from support import DIST, NPM_INSTALL, package, run

# Installs, upgrades and purges the package on overlays that only this mount namespace sees.
DPKG_LIFECYCLE = """
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t tmpfs tmpfs /run
for folder in etc usr var; do
    mkdir -p /run/overlay/$folder/{upper,work}
    mount -t overlay overlay /$folder -o lowerdir=/$folder,upperdir=/run/overlay/$folder/upper,workdir=/run/overlay/$folder/work
done
dpkg --no-triggers --install "$1"
id sendoff
systemd-analyze verify /usr/lib/systemd/system/sendoff-relay.service
grep -x 'ExecStart=sendoff relay --config /etc/sendoff.toml' /usr/lib/systemd/system/sendoff-relay.service

install -d -o sendoff /var/lib/sendoff
cd /var/lib/sendoff
printf 'store = "sqlite:shop.db"\\nto = "stdout:"\\n' >>/etc/sendoff.toml
dpkg --no-triggers --install "$1"
for command in migrate 'send --topic orders tent' 'relay --once'; do
    setpriv --reuid sendoff --regid sendoff --clear-groups sendoff $command --config /etc/sendoff.toml
done

dpkg --no-triggers --purge sendoff
test ! -e /usr/bin/sendoff
test ! -e /etc/sendoff.toml
test -e shop.db
"""


def test_every_package_has_a_checksum() -> None:
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=DIST)
    assert checked.count(": OK") == len(list(DIST.iterdir())) - 1


@pytest.mark.skipif(os.geteuid() != 0, reason="dpkg needs root")
def test_dpkg_installs_upgrades_and_purges() -> None:
    assert "1 published" in run("unshare", "--mount", "bash", "-exc", DPKG_LIFECYCLE, "bash", package("sendoff_*.deb"))


def test_the_deb_has_man_pages_and_completions(deb: Path) -> None:
    share = deb.parent.parent / "share"
    page = run("env", "PATH=/usr/bin:/bin", "man", "--manpath", share / "man", "sendoff-relay")
    assert "--max-wait" in page
    assert "sendoff" in run("bash", "-c", 'source "$0"; complete -p', share / "bash-completion/completions/sendoff")


def test_the_licences_of_the_static_libraries_are_included(binary: Path, static: Path) -> None:
    headings = [line for line in (binary.parent / "LICENSE-THIRD-PARTY").read_text().splitlines() if line[:5] == "==== "]
    for name in ("openssl-src", "rdkafka-sys", "libz-sys", "tikv-jemalloc-sys", "luau0-src"):
        assert any(name in heading for heading in headings), name
    assert ("==== musl ====" in headings) == (binary == static)


def test_the_client_libraries_load_beside_the_command(wheel: Path, npm: Path) -> None:
    run(wheel.parent / "python", "-c", "from sendoff import send")
    run("node", "--input-type", "module", "--eval", "import { send } from 'sendoff'", cwd=npm.parents[2])


@pytest.mark.parametrize("packages", ["npm", "musl_npm"])
def test_a_worker_finds_the_binary_of_the_npm_package(packages: str, request: pytest.FixtureRequest, tmp_path: Path) -> None:
    """The PATH has no `sendoff`, and the working directory is outside the project."""
    npm = request.getfixturevalue(packages)
    app = npm.parents[2] / "app.mjs"
    app.write_text("""import { Worker } from "sendoff";
        const idle = { dialect: "sqlite", execute: () => ({ rows: [["||shop.db"]] }), transaction() {} };
        const worker = new Worker(idle, { store: "sqlite:shop.db" }).subscribe("billing", "t", () => {});
        await worker.start();
        await worker.stop();""")
    run(npm, "migrate", "--store", "sqlite:shop.db")
    assert 'mode="worker"' in run("node", app, cwd=tmp_path)


def test_a_global_npm_launcher_names_its_missing_package_then_finds_it(tmp_path: Path) -> None:
    install = (*NPM_INSTALL, "--global", "--prefix", tmp_path)
    run(*install, package("sendoff-cli-[0-9]*.tgz"))
    assert "sendoff-cli-linux-" in run(tmp_path / "bin/sendoff", "--version", code=1)
    run(*install, package("sendoff-cli-linux-*.tgz"))
    assert run(tmp_path / "bin/sendoff", "--version").startswith("sendoff ")
