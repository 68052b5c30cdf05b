"""Counts what an idle worker writes to SQLite, and its statements and redo log on MariaDB."""

import argparse
import json
import os
import socket
import sqlite3
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

# Longer than a worker needs to settle on its role and its lanes.
WARM_UP_SECONDS = 20
WAL_HEADER_BYTES = 32
FRAME_HEADER_BYTES = 24

SUBSCRIBER = {"name": "billing", "topics": ["orders.>"], "timeout_ms": 60_000}
START = {"type": "start", "protocol": 6, "concurrency": 1, "subscribers": [SUBSCRIBER]}

Figures = dict[str, float]


@contextmanager
def idle_worker(binary: str, store: str) -> Iterator[None]:
    settings = {"SENDOFF_STORE": store, "SENDOFF_LOG_LEVEL": "error"}
    subprocess.run([binary, "migrate"], env=settings, check=True, stdout=subprocess.DEVNULL)

    # The worker stops when its input is closed.
    with subprocess.Popen([binary, "worker"], env=settings, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as worker:
        print(json.dumps(START), file=worker.stdin, flush=True)
        time.sleep(WARM_UP_SECONDS)

        yield

        if worker.poll() is not None:
            raise SystemExit(f"{binary} has ended by itself")


def count_sqlite(binary: str, folder: Path, seconds: int) -> Figures:
    path = folder / "shop.db"

    with idle_worker(binary, f"sqlite:{path}"), closing(sqlite3.connect(path, autocommit=True)) as db:
        is_busy = db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]
        if is_busy:
            raise SystemExit("failed to empty SQLite's WAL")

        # An open snapshot keeps SQLite from reusing the WAL, which then lists every page that is written.
        db.execute("BEGIN")
        # In an empty database, each table and index has only its root page.
        names = dict(db.execute("SELECT rootpage, name FROM sqlite_schema"))
        frame_bytes = FRAME_HEADER_BYTES + db.execute("PRAGMA page_size").fetchone()[0]

        time.sleep(seconds)
        frames = Path(f"{path}-wal").read_bytes()[WAL_HEADER_BYTES:]

    pages = [int.from_bytes(frames[start : start + 4]) for start in range(0, len(frames), frame_bytes)]
    writes = Counter(names.get(page, "other pages") for page in pages)
    by_table = {f"SQLite, of those for {name}": count * frame_bytes / seconds for name, count in writes.most_common()}
    return {"SQLite, WAL bytes": len(frames) / seconds, **by_table}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def sql(port: int, statement: str) -> str:
    client = ["mariadb", "--no-defaults", "--host=127.0.0.1", f"--port={port}", "--user=root", "--skip-column-names"]
    return subprocess.run([*client, f"--execute={statement}"], check=True, capture_output=True, text=True).stdout


def create_database(port: int) -> None:
    deadline = time.monotonic() + 120
    while True:
        try:
            sql(port, "CREATE DATABASE shop")
            return
        except subprocess.CalledProcessError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


@contextmanager
def mariadb(folder: Path) -> Iterator[int]:
    options = ["--no-defaults", f"--datadir={folder / 'mariadb'}", f"--tmpdir={folder}"]
    options += ["--user=root"] if os.geteuid() == 0 else []
    subprocess.run(["mariadb-install-db", *options, "--auth-root-authentication-method=normal"], check=True, capture_output=True)

    port = free_port()
    address = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder / 'socket'}"]
    with subprocess.Popen(["/usr/sbin/mariadbd", *options, *address], stderr=subprocess.DEVNULL) as server:
        try:
            create_database(port)
            yield port
        finally:
            server.kill()


def count_mariadb(binary: str, folder: Path, seconds: int) -> Figures:
    titles = {"Questions": "MariaDB, statements", "Innodb_lsn_current": "MariaDB, redo log bytes"}

    def counter(port: int, name: str) -> int:
        return int(sql(port, f"SHOW GLOBAL STATUS LIKE '{name}'").split()[1])

    with mariadb(folder) as port, idle_worker(binary, f"mysql://root@127.0.0.1:{port}/shop"):
        before = {name: counter(port, name) for name in titles}
        time.sleep(seconds)
        return {title: (counter(port, name) - before[name]) / seconds for name, title in titles.items()}


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/run rest")
    parser.add_argument("--seconds", type=int, default=300)
    seconds = parser.parse_args().seconds

    binaries = {"this": os.environ["SENDOFF_BINARY"]}
    if other := os.environ.get("OTHER_BINARY"):
        binaries["other"] = other

    # Each case has its own database, and counts need no quiet machine, so all run at once.
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(max_workers=4) as pool:
        cases = [
            (side, pool.submit(count, binary, Path(tempfile.mkdtemp(dir=scratch)), seconds))
            for count in [count_sqlite, count_mariadb]
            for side, binary in binaries.items()
        ]

        print("| binary | | a second |\n|---|---|--:|")
        for side, case in cases:
            for title, figure in case.result().items():
                print(f"| {side} | {title} | {figure:,.1f} |")


if __name__ == "__main__":
    main()
