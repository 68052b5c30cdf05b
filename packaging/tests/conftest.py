"""Installs the packages in SENDOFF_TEST_DIST outside the checkout. Run by `./test packages`."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import NPM_INSTALL, package, run


@pytest.fixture(scope="session", autouse=True)
def without_rust(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Leaves only the programs that the tests call on the PATH."""
    folder = tmp_path_factory.mktemp("path")
    names = "bash dpkg dpkg-deb env gzip man mount node npm psql sh sha256sum systemd-analyze tar unshare"
    for name in names.split():
        (folder / name).symlink_to(shutil.which(name) or pytest.fail(f"{name} is not installed"))
    os.environ["PATH"] = str(folder)
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        os.environ.pop(name, None)


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="session")
def tarball(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("tarball")
    run("tar", "-xzf", package("sendoff-*.tar.gz"), "-C", folder, "--strip-components", "1")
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
    run(*pip, "install", "--no-index", package("sendoff_cli-*.whl"), package("sendoff-*.whl"))
    return folder / "bin/sendoff"


@pytest.fixture(scope="session")
def npm(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Installed together with the client library, then again from the lock file."""
    folder = tmp_path_factory.mktemp("npm a space")
    patterns = ("sendoff-cli-[0-9]*.tgz", "sendoff-cli-linux-*.tgz", "sendoff-[0-9]*.tgz")
    run(*NPM_INSTALL, "--prefix", folder, *map(package, patterns))
    run("npm", "ci", "--offline", "--ignore-scripts", "--no-audit", "--prefix", folder)
    return folder / "node_modules/.bin/sendoff"


@pytest.fixture(scope="session", params=["tarball", "deb", "wheel", "npm"])
def sendoff(request: pytest.FixtureRequest) -> Path:
    """The command that each package installs."""
    return request.getfixturevalue(request.param)
