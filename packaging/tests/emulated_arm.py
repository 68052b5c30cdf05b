"""The packages for Linux on Arm, under qemu-user. Run by `./test arm`."""

import json
import os
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from support import (
    DIST,
    NPM_INSTALL,
    TIMEOUT_S,
    package,
    run,
    save_readme_program,
    wait_until,
)


@pytest.fixture(autouse=True)
def binary(tmp_path, monkeypatch):
    """Puts an emulated `sendoff` on the PATH, and returns the binary's bytes."""
    monkeypatch.chdir(tmp_path)
    run("tar", "-xzf", package("sendoff-*-aarch64-*-musl.tar.gz"), "--one-top-level=arm", "--strip-components", "1")
    Path("bin").mkdir()
    Path("bin/sendoff").write_text(f'#!/bin/sh\nexec qemu-aarch64 "{tmp_path}/arm/sendoff" "$@"\n')
    Path("bin/sendoff").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    return Path("arm/sendoff").read_bytes()


def test_the_demo_survives_a_kill():
    delivered = Path("sendoff-data/delivered.jsonl")

    def lines():
        return delivered.read_bytes().count(b"\n") if delivered.exists() else 0

    def run_demo(stop):
        enough = lines() + 100
        demo = subprocess.Popen(["sendoff", "up", "--port", "0", "--rate", "20"], stdout=subprocess.DEVNULL)
        try:
            wait_until(lambda: demo.poll() is not None or lines() >= enough)
            demo.send_signal(stop)
            return demo.wait(TIMEOUT_S)
        finally:
            demo.kill()

    assert [run_demo(signal.SIGKILL), run_demo(signal.SIGINT)] == [-9, 0]
    assert "OK: every committed order" in run("sendoff", "verify")


def test_a_worker_handles_a_message():
    run(sys.executable, "-m", "pip", "install", "--target", ".", Path(__file__).parents[2] / "clients/python")
    expected = save_readme_program("hello.py")
    assert run(sys.executable, "hello.py").startswith(expected)


def test_postgres_is_relayed():
    store = ("--store", os.environ["SENDOFF_TEST_POSTGRES_URL"], "--schema", f"arm_{os.getpid()}")
    run("sendoff", "migrate", *store)
    run("sendoff", "send", *store, "--topic", "orders", "a tent")
    assert '"body":"a tent"' in run("sendoff", "relay", *store, "--to", "stdout:", "--once")


@pytest.mark.parametrize("platform", ["manylinux_2_17_aarch64", "musllinux_1_2_aarch64"])
def test_pip_finds_the_binary_for_either_c_library(binary, platform):
    options = ("--no-index", "--find-links", DIST, "--platform", platform, "--only-binary", ":all:")
    run(sys.executable, "-m", "pip", "install", *options, "--target", "site", "sendoff-cli")
    assert Path("site/bin/sendoff").read_bytes() == binary


@pytest.mark.parametrize("libc", ["glibc", "musl"])
def test_npm_finds_the_binary_for_either_c_library(binary, libc):
    optional = {path.name.rpartition("-")[0]: f"file:{path}" for path in DIST.glob("sendoff-cli-linux*.tgz")}
    Path("package.json").write_text(json.dumps({"optionalDependencies": optional}))
    run(*NPM_INSTALL, "--cpu", "arm64", "--libc", libc)
    [installed] = Path().glob("node_modules/sendoff-cli-*-arm64/sendoff")
    assert installed.read_bytes() == binary


def test_the_deb_and_the_jar_hold_the_binary(binary):
    deb = package("sendoff_*_arm64.deb")
    assert run("dpkg-deb", "--field", deb, "Architecture") == "arm64\n"
    run("dpkg-deb", "--extract", deb, "deb")
    assert Path("deb/usr/bin/sendoff").read_bytes() == binary
    with zipfile.ZipFile(package("sendoff-cli-*-linux-aarch_64.jar")) as jar:
        assert jar.read("sendoff/bin/linux-aarch_64/sendoff") == binary
