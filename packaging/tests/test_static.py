"""The static binary, in a chroot that has no C library."""

import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from kafka_support import KAFKA, relay_postgres_to_kafka
from support import CHROOT, TIMEOUT_S, run


@pytest.fixture(autouse=True)
def root(static: Path, outside_the_checkout: None) -> None:
    for folder in ("dev", "etc", "tmp"):
        Path("root", folder).mkdir(parents=True)
    shutil.copy(static, "root")
    Path("root/etc/hosts").write_text("127.0.0.1 db.test other.test\n")


@pytest.fixture(scope="module")
def postgres() -> Iterator[tuple[int, Path]]:
    """The port and certificate of a server that is named db.test and accepts only TLS."""
    programs = Path(os.environ.get("SENDOFF_TEST_POSTGRES_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin")))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        # PostgreSQL refuses to run as root.
        user = "postgres" if os.geteuid() == 0 else None
        shutil.chown(folder, user or os.geteuid())

        def as_owner(*command: str | Path) -> None:
            subprocess.run(command, cwd=folder, user=user, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=True)

        as_owner(programs / "initdb", "--no-sync", "-U", "postgres", "-E", "UTF8", "--no-locale", "-A", "trust", "data")
        names = ("-subj", "/CN=db.test", "-addext", "subjectAltName=DNS:db.test")
        # That user cannot read the folder on the PATH.
        openssl = Path(shutil.which("openssl")).resolve()
        as_owner(openssl, "req", "-x509", "-nodes", *names, "-keyout", "data/server.key", "-out", "data/server.crt")
        Path(folder, "data/pg_hba.conf").write_text("hostssl all all 127.0.0.1/32 trust\n")
        options = f"-p {port} -h 127.0.0.1 -c ssl=on -c unix_socket_directories="
        as_owner(programs / "pg_ctl", "-D", "data", "-l", "log", "-o", options, "start")
        yield port, Path(folder, "data/server.crt")
        as_owner(programs / "pg_ctl", "-D", "data", "-m", "immediate", "stop")


def url(postgres: tuple[int, Path], host: str) -> str:
    port, certificate = postgres
    shutil.copy(certificate, "root/ca.pem")
    return f"postgres://postgres@{host}:{port}/postgres?sslmode=verify-full&sslrootcert=/ca.pem"


def test_a_name_is_resolved_and_checked_against_the_certificate(postgres: tuple[int, Path]) -> None:
    run(*CHROOT, "migrate", "--store", url(postgres, "db.test"))
    assert "certificate" in run(*CHROOT, "migrate", "--store", url(postgres, "other.test"), code=1)


@pytest.mark.parametrize("compression", ["gzip", "zstd"])
def test_postgres_is_relayed_to_kafka_over_tls(topic: str, compression: str) -> None:
    shutil.copy(KAFKA / "ca.pem", "root")
    relay_postgres_to_kafka(CHROOT, topic, Path("/ca.pem"), compression)


@pytest.mark.parametrize(("body", "expected"), [
    ('assert(not pcall(error, "caught")); error("out of tents")', "out of tents"),
    ("local function deep() return pcall(deep) and 1 end; deep(); string.rep()", "missing argument"),
])
def test_a_scripts_error_unwinds(body: str, expected: str) -> None:
    Path("root/scripts").mkdir()
    Path("root/scripts/router.luau").write_text(f"function on_route() {body} end")
    Path("root/host.toml").write_text('db.url = "sqlite:host.db"\nqueue.url = "store:"\n[tenant.acme]\nscripts = "scripts"\nqueue = true\n')
    Path("root/events").write_text('{"message": {"topic": "acme.orders", "body": "a"}}\n')
    assert expected in run(*CHROOT, "host", "test", "--tenant", "acme", "--events", "events", code=1)


def test_a_worker_delivers(postgres: tuple[int, Path]) -> None:
    store = ("--store", url(postgres, "db.test"), "--schema", "worker")
    run(*CHROOT, "migrate", *store)
    run(*CHROOT, "send", *store, "--topic", "orders", "--id", "o-1", "a tent")
    with subprocess.Popen([*CHROOT, "worker", *store], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as relay:

        def ask(**line: object) -> dict:
            print(json.dumps(line), file=relay.stdin, flush=True)
            return json.loads(relay.stdout.readline())

        billing = {"name": "billing", "topics": ["orders"], "timeout_ms": 60_000}
        assert ask(type="start", protocol=2, concurrency=1, subscribers=[billing]) == {"type": "ready"}
        delivery = ask(type="drain")
        assert delivery["messages"][0]["id"] == "o-1"
        assert ask(type="result", id=delivery["id"], outcome="applied") == {"type": "drained"}
        relay.communicate('{"type": "stop"}\n', TIMEOUT_S)
    assert relay.returncode == 0
    shown = run(*CHROOT, "messages", "show", "o-1", *store, "--json").splitlines()[0]
    assert json.loads(shown)["outcomes"][0]["outcome"] == "handled"
