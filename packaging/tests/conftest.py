"""Installs the packages in SENDOFF_TEST_DIST outside the checkout. Run by `./test packages`."""

import json
import os
import platform
import secrets
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from kafka_support import kafka
from support import DIST, NPM_INSTALL, package, run


@pytest.fixture(scope="session", autouse=True)
def without_rust(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Leaves only the programs that the tests call on the PATH."""
    folder = tmp_path_factory.mktemp("path")
    names = "bash dpkg dpkg-deb env gzip man mount node npm openssl psql sh sha256sum systemd-analyze tar unshare"
    for name in names.split():
        (folder / name).symlink_to(shutil.which(name) or pytest.fail(f"{name} is not installed"))
    os.environ["PATH"] = str(folder)
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        os.environ.pop(name, None)


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def topic() -> str:
    name = f"package_{secrets.token_hex(6)}"
    kafka("create", name, "1")
    return name


@pytest.fixture(scope="session")
def tarball(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("tarball")
    run("tar", "-xzf", package("sendoff-*-gnu.tar.gz"), "-C", folder, "--strip-components", "1")
    return folder / "sendoff"


@pytest.fixture(scope="session")
def deb(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("deb")
    run("dpkg-deb", "--extract", package("sendoff_*.deb"), folder)
    return folder / "usr/bin/sendoff"


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Installed together with the client library, to show that the two do not clash."""
    folder = tmp_path_factory.mktemp("wheel")
    subprocess.check_call([sys.executable, "-m", "venv", "--without-pip", folder])
    pip = [sys.executable, "-m", "pip", "--python", folder / "bin/python"]
    run(*pip, "install", "--no-index", package("sendoff_cli-*manylinux*.whl"), package("sendoff-*.whl"))
    return folder / "bin/sendoff"


@pytest.fixture(scope="session")
def npm(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Installed together with the client library, then again from the lock file."""
    folder = tmp_path_factory.mktemp("npm a space")
    patterns = ("sendoff-cli-[0-9]*.tgz", "sendoff-cli-linux-*.tgz", "sendoff-[0-9]*.tgz")
    run(*NPM_INSTALL, "--prefix", folder, *map(package, patterns))
    run("npm", "ci", "--offline", "--ignore-scripts", "--no-audit", "--prefix", folder)
    return folder / "node_modules/.bin/sendoff"


@pytest.fixture(scope="session")
def static(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("static")
    run("tar", "-xzf", package("sendoff-*-musl.tar.gz"), "-C", folder, "--strip-components", "1")
    return folder / "sendoff"


@pytest.fixture(scope="session")
def musl_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Chosen by pip from all the packages, as on Alpine."""
    folder = tmp_path_factory.mktemp("musl_wheel")
    options = ("--no-index", "--find-links", DIST, "--platform", f"musllinux_1_2_{platform.machine()}", "--only-binary", ":all:")
    run(sys.executable, "-m", "pip", "install", *options, "--target", folder, "sendoff-cli")
    return folder / "bin/sendoff"


@pytest.fixture(scope="session")
def musl_npm(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Chosen by npm from both of Linux's, as on Alpine."""
    folder = tmp_path_factory.mktemp("musl_npm")
    optional = {path.name.rpartition("-")[0]: f"file:{path}" for path in DIST.glob("sendoff-cli-linux*.tgz")}
    (folder / "package.json").write_text(json.dumps({"optionalDependencies": optional}))
    run(*NPM_INSTALL, "--libc", "musl", "--prefix", folder, *map(package, ("sendoff-cli-[0-9]*.tgz", "sendoff-[0-9]*.tgz")))
    assert [path.name.split("-")[2] for path in folder.glob("node_modules/sendoff-cli-*")] == ["linuxmusl"]
    return folder / "node_modules/.bin/sendoff"


@pytest.fixture(scope="session")
def jar(tmp_path_factory: pytest.TempPathFactory) -> Path:
    with zipfile.ZipFile(package("sendoff-cli-*.jar")) as archive:
        name = f"sendoff/bin/linux-{platform.machine().replace('aarch64', 'aarch_64')}/sendoff"
        path = Path(archive.extract(name, tmp_path_factory.mktemp("jar")))
    path.chmod(0o755)
    return path


@pytest.fixture(scope="session", params=["tarball", "static"])
def binary(request: pytest.FixtureRequest) -> Path:
    """The binary for each C library."""
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="session", params=["tarball", "deb", "wheel", "npm", "static", "musl_wheel", "musl_npm", "jar"])
def sendoff(request: pytest.FixtureRequest) -> Path:
    """The command that each package installs."""
    return request.getfixturevalue(request.param)
