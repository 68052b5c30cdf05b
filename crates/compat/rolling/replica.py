"""One replica of a shop, written for the manual of 0.1.7. It runs with the client of any release.

Arguments: the store's URL, the replica's name, and what to do: `send`, `work`, `export` or `migrate`.
"""

import itertools
import signal
import sqlite3
import sys
import time
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import sendoff


def connect(url: str) -> Any:
    if url.startswith("sqlite:"):
        return sqlite3.connect(url.removeprefix("sqlite:"), timeout=60, check_same_thread=False)
    if url.startswith("postgres"):
        import psycopg

        return psycopg.connect(url)

    import pymysql

    parts = urlsplit(url)
    password = unquote(parts.password or "")
    return pymysql.connect(
        host=parts.hostname, port=parts.port, user=parts.username, password=password, database=parts.path[1:]
    )


def send(url: str) -> None:
    """Places orders until the file `stop-sending` exists. Any error ends the process."""
    db = connect(url)
    for number in itertools.count(1):
        if Path("stop-sending").exists():
            return

        db.cursor().execute(f"INSERT INTO orders VALUES ({number})")
        for topic in ("orders.placed", "events.placed"):
            sendoff.send(db, topic, id=f"{topic}-{number}", key=f"customer-{number % 7}", json=number)
        db.commit()
        time.sleep(0.04)


def work(url: str, name: str) -> None:
    worker = sendoff.Worker(lambda: connect(url), store=url)

    @worker.subscribe("billing", "orders.placed")
    def bill(tx: Any, message: sendoff.Message) -> None:
        tx.cursor().execute(f"INSERT INTO invoices (number, replica) VALUES ({message.json()}, '{name}')")
        sendoff.send(tx, "events.billed", id=f"events.billed-{message.json()}")

    @worker.subscribe("reports", "reports.wanted")
    def report(tx: Any, message: sendoff.Message) -> None:
        tx.cursor().execute(f"INSERT INTO reports VALUES ('{name}')")
        Path(f"{name}-reporting").touch()
        while not Path("migrated").exists():
            time.sleep(0.05)

    serve(worker)


def export(url: str) -> None:
    """Runs handlers whose transactions stay open for a second or so after they have sent a message."""
    worker = sendoff.Worker(lambda: connect(url), store=url, concurrency=10)

    @worker.subscribe("exports", "exports.wanted")
    def write_file(tx: Any, message: sendoff.Message) -> None:
        tx.cursor().execute("INSERT INTO reports VALUES ('export')")
        sendoff.send(tx, "exports.written")
        time.sleep(0.7 + message.json() % 10 / 10)

    serve(worker)


def serve(worker: sendoff.Worker) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with worker:
        signal.pause()


def migrate(url: str) -> None:
    """Applies the files of `migrate --print`, as another migration tool would."""
    db = connect(url)
    sendoff.migrate(db)
    db.commit()


if __name__ == "__main__":
    store, replica, action = sys.argv[1:]
    if action == "work":
        work(store, replica)
    else:
        {"send": send, "export": export, "migrate": migrate}[action](store)
