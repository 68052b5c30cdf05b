"""The binary brings its own TLS and compression, and trusts the system's certificates."""

import base64
import os
import secrets
import shutil
import ssl
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from kafka_support import KAFKA, KAFKA_URL, relay_postgres_to_kafka
from support import CHROOT, ISOLATED_SHELL, package, run

BUNDLES = {
    "debian": "ssl/certs/ca-certificates.crt",
    "rhel": "pki/tls/certs/ca-bundle.crt",
    "fedora": "pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "suse": "ssl/ca-bundle.pem",
    "alpine": "ssl/cert.pem",
}


def test_postgres_is_relayed_to_kafka_over_tls(sendoff: Path, topic: str) -> None:
    relay_postgres_to_kafka([sendoff], topic, KAFKA / "ca.pem", "zstd")


def test_glibc_2_17_is_the_only_library_needed(tarball: Path, topic: str) -> None:
    # Not `ld.so PROGRAM`: that loader would run the program's initialisers twice.
    [glibc] = Path(os.environ["SENDOFF_TEST_TOOLS"]).glob("glibc-2.17/*/sysroot/lib64")
    Path("root/lib64").mkdir(parents=True)
    Path("root/lib").symlink_to("lib64")
    for pattern in ("ld-linux*", "libc.so.6", "libm.so.6", "libdl.so.2", "libpthread.so.0"):
        shutil.copy(next(glibc.glob(pattern)), "root/lib64")
    shutil.copy(tarball, "root")
    shutil.copy(KAFKA / "ca.pem", "root")
    Path("root/dev").mkdir()
    relay_postgres_to_kafka(CHROOT, topic, Path("/ca.pem"), "gzip")


def test_auditwheel_agrees_with_the_wheels_tag() -> None:
    wheel = package("sendoff_cli-*manylinux*.whl")
    tag = wheel.stem.split("-")[-1]
    assert tag.startswith("manylinux_2_17_")
    report = " ".join(run(sys.executable, "-m", "auditwheel", "show", wheel).split())
    assert f'is consistent with the following platform tag: "{tag}"' in report


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()


@pytest.fixture(params=["openssl", "rustls"])
def target(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A URL whose certificate only the test's authority vouches for."""
    if request.param == "openssl":
        yield KAFKA_URL
        return
    monkeypatch.setenv("SENDOFF_WEBHOOK_SECRETS", "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(KAFKA / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        yield f"https://127.0.0.1:{server.server_port}/"
        server.shutdown()


def relay_with_etc(binary: Path, topic: str, url: str, bundle: str, pem: Path, *, wait: str, code: int) -> str:
    """Relays one message in a mount namespace whose /etc holds only `pem`, at the path `bundle`."""
    Path("etc", bundle).parent.mkdir(parents=True)
    Path("etc", bundle).write_bytes(pem.read_bytes())
    store = ("--store", "sqlite:shop.db")
    run(binary, "migrate", *store)
    run(binary, "send", *store, "--topic", topic, "a tent")
    isolated = (*ISOLATED_SHELL, 'mount --bind etc /etc && exec "$@"', "sh")
    return run(*isolated, binary, "relay", *store, "--to", url, "--once", "--max-wait", wait, code=code)


@pytest.mark.parametrize("system", BUNDLES)
def test_the_systems_certificates_are_found(binary: Path, topic: str, target: str, system: str) -> None:
    relayed = relay_with_etc(binary, topic, target, BUNDLES[system], KAFKA / "ca.pem", wait="120s", code=0)
    assert "1 published" in relayed


def test_an_unknown_authority_is_refused(binary: Path, topic: str, target: str) -> None:
    relayed = relay_with_etc(binary, topic, target, BUNDLES["debian"], KAFKA / "client.pem", wait="10s", code=4)
    assert "certificate" in relayed


def test_ssl_cert_file_takes_precedence(binary: Path, topic: str, target: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(KAFKA / "ca.pem"))
    relayed = relay_with_etc(binary, topic, target, BUNDLES["debian"], KAFKA / "client.pem", wait="120s", code=0)
    assert "1 published" in relayed
