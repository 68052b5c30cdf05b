"""Counts a database's instructions per send with callgrind, so that other load on the machine does not matter."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

WARM_UP = 10
PLAIN = "plain INSERT"
COLUMNS = "(id, source, topic, key, headers, body, due_at)"
JSON_TYPE = """'{"content-type": "application/json"}'"""
CLAIMED_DELIVERY = (
    "INSERT INTO sendoff.outbox_delivery (claim, run_at, message_seq, sent_at, size, subscriber, queue, id, source, topic, "
    "headers, body) VALUES (1, 0, 0, 0, 0, 's', 's', 'm', 'shop', 't', '{}', '')"
)


@dataclass(frozen=True)
class Send:
    """A statement whose one parameter is the transaction's number."""

    sql: str
    messages: int = 1
    is_prepared: bool = True
    is_guarded: bool = False
    wakes: bool = False


@dataclass(frozen=True)
class Database:
    sends: dict[str, Send]
    # The instructions of so many transactions, each with a business row and the send, on a new copy of the data.
    count: Callable[[Send | None, int], int]


def run(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", **options)
    if result.returncode != 0 or "ERROR" in result.stderr:
        sys.exit(f"{command[0]} failed:\n{result.stderr[-2000:]}")
    return result


def sendoff(*arguments: str) -> str:
    return run(os.environ["SENDOFF_BINARY"], "--config", os.devnull, *arguments).stdout


def callgrind(data: Path, *command: str | Path, **options: Any) -> int:
    """Runs a command on `data`, and then undoes its changes."""
    saved = data.with_name("saved")
    run("cp", "-a", data, saved)
    log = run("valgrind", "--tool=callgrind", f"--callgrind-out-file={os.devnull}", *command, **options).stderr
    shutil.rmtree(data)
    saved.rename(data)
    return int(re.findall(r"refs: +([\d,]+)", log)[-1].replace(",", ""))


def postgres(data: Path) -> Database:
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    programs = Path(os.environ.get("SENDOFF_TEST_POSTGRES_BIN") or installed[-1])
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    if user:
        shutil.chown(data.parent, user)
    run(programs / "initdb", "-NU", "postgres", "--locale=C.UTF-8", data, user=user)
    settings = ["wal_level = logical", "fsync = off", "listen_addresses = ''", f"unix_socket_directories = '{data}'"]
    (data / "postgresql.auto.conf").write_text("\n".join(settings))
    run(programs / "pg_ctl", "start", "-D", data, "-l", data / "log", user=user)
    try:
        sendoff("wal", "init", "--store", f"postgres:///postgres?user=postgres&host={data}")
    finally:
        run(programs / "pg_ctl", "stop", "-D", data, user=user)

    grants = sendoff("roles", "--barrier-commands", "coordinator").replace("\n", " ")
    guard = next(statement for statement in grants.split(";") if "TRIGGER" in statement)

    def count(send: Send | None, transactions: int) -> int:
        lines = [
            "CREATE TABLE sale (id serial PRIMARY KEY, total integer)",
            "CREATE TABLE plain (id uuid PRIMARY KEY, source text, topic text, key text, body jsonb)",
            CLAIMED_DELIVERY,
            *([guard] if send and send.is_guarded else []),
            *(["SELECT sendoff.wake_on_send(true)"] if send and send.wakes else []),
            "PREPARE sell AS INSERT INTO sale (total) VALUES (1)",
            f"PREPARE send (integer) AS {send.sql if send else 'SELECT'}",
        ]
        for n in range(transactions):
            sends = [f"EXECUTE send ({n})" if send.is_prepared else send.sql.replace("$1", str(n))] if send else []
            lines += ["BEGIN", "EXECUTE sell", *sends, "COMMIT"]
        return callgrind(data, programs / "postgres", "--single", "-D", data, input="\n".join(lines) + "\n", user=user)

    body = "jsonb_build_object('sale', $1, 'text', repeat('a', 225))"
    raw = f"convert_to({body}::text, 'UTF8')"
    names = "gen_random_uuid(), 'shop', 'sales.made', 'customer-' || $1"
    plain = f"INSERT INTO plain VALUES ({names}, {body})"
    insert = f"INSERT INTO sendoff.outbox {COLUMNS} VALUES ({names}, {JSON_TYPE}, {raw}, NULL)"
    batch = f"INSERT INTO sendoff.outbox {COLUMNS} SELECT {names} || n, {JSON_TYPE}, {raw}, NULL FROM generate_series"
    call = "SELECT sendoff.{}('sales.made', 'customer-' || $1, {})".format
    begin = "SELECT sendoff.delivery_begin(ARRAY['73', '73', encode('$1', 'hex')], 60000)"
    sends = {
        PLAIN: Send(plain),
        "INSERT, as Rust and Python send": Send(insert),
        "send, as TypeScript sends": Send(call("send", f"{raw}, {JSON_TYPE}")),
        "INSERT, with guarded barriers": Send(insert, is_guarded=True),
        "send, with guarded barriers": Send(call("send", f"{raw}, {JSON_TYPE}"), is_guarded=True),
        "INSERT, with wake_on_send": Send(insert, wakes=True),
        "send_json": Send(call("send_json", body)),
        "send_json with a header": Send(call("send_json", f"""{body}, '{{"tenant": "acme"}}'""")),
        "emit": Send(call("emit", body)),
        "plain INSERT, unprepared": Send(plain, is_prepared=False),
        "INSERT, unprepared": Send(insert, is_prepared=False),
        "INSERT of 100": Send(f"{batch}(1, 100) AS n", 100),
        "INSERT of 100, with wake_on_send": Send(f"{batch}(1, 100) AS n", 100, wakes=True),
        "INSERT of 1,000": Send(f"{batch}(1, 1000) AS n", 1_000),
        "a handler's delivery_begin": Send(begin, is_prepared=False),
        "a handler's delivery_check_claim": Send("SELECT sendoff.delivery_check_claim(1, 1)", is_prepared=False),
    }
    return Database(sends, count)


def inserts(values: str) -> dict[str, Send]:
    tables = {PLAIN: "plain", "INSERT": "sendoff_outbox"}
    rest = f"(id, source, topic, `key`, body) VALUES ({values}, '{'a' * 256}')"
    return {name: Send(f"INSERT INTO {table} {rest}") for name, table in tables.items()}


TABLES = """CREATE TABLE sale (id integer PRIMARY KEY, total integer);
CREATE TABLE plain (id varchar(36) PRIMARY KEY, source text, topic text, `key` text, body blob);
"""


def mysql(data: Path) -> Database:
    options = ["--no-defaults", f"--datadir={data}", "--innodb-log-file-size=16M", "--innodb-use-native-aio=0"]
    # Valgrind cannot map the default.
    options += ["--loose-innodb-buffer-pool-size-max=128M"]
    options += ["--user=root"] if os.geteuid() == 0 else []
    run("mariadb-install-db", *options)
    server = ["/usr/sbin/mariadbd", *options, "--bootstrap"]
    run(*server, input="CREATE DATABASE shop;\nUSE shop;\n" + TABLES + sendoff("migrate", "--print", "--store", "mysql:"))

    def count(send: Send | None, transactions: int) -> int:
        lines = ["USE shop", f'PREPARE send FROM "{send.sql if send else "DO 0"}"']
        for n in range(transactions):
            sends = [f"EXECUTE send USING {n}"] if send else []
            lines += ["BEGIN", f"INSERT INTO sale VALUES ({n}, 1)", *sends, "COMMIT"]
        return callgrind(data, *server, input=";\n".join(lines) + ";\n")

    return Database(inserts("UUID(), 'shop', 'sales.made', ?"), count)


SQLITE_SENDER = """import sqlite3, sys
_, path, tables, send, transactions = sys.argv
db = sqlite3.connect(path)
db.executescript(tables)
for n in range(int(transactions)):
    with db:
        db.execute("INSERT INTO sale (total) VALUES (1)")
        if send:
            db.execute(send, [str(n)])
"""


def sqlite(data: Path) -> Database:
    data.mkdir()
    sendoff("migrate", "--store", f"sqlite:{data}/shop.db")

    def count(send: Send | None, transactions: int) -> int:
        arguments = [f"{data}/shop.db", TABLES, send.sql if send else "", str(transactions)]
        return callgrind(data, sys.executable, "-Sc", SQLITE_SENDER, *arguments, env={**os.environ, "PYTHONHASHSEED": "0"})

    return Database(inserts("hex(randomblob(18)), 'shop', 'sales.made', ?"), count)


def measure(database: Database) -> dict[str, int]:
    """Instructions per message, without the start of the process, its first transactions and the business rows."""

    def per_transaction(send: Send | None) -> int:
        transactions = 5 if send and send.messages > 1 else 300
        return (database.count(send, WARM_UP + transactions) - database.count(send, WARM_UP)) // transactions

    base = per_transaction(None)
    return {name: (per_transaction(send) - base) // send.messages for name, send in database.sends.items()}


def main() -> None:
    stores = {"postgres": postgres, "mysql": mysql, "sqlite": sqlite}
    parser = argparse.ArgumentParser("bench/run cost", description=__doc__)
    parser.add_argument("--only", default=",".join(stores), help="default: %(default)s")
    parser.add_argument("--json", action="store_true", help="add the counts as a final JSON line")
    arguments = parser.parse_args()
    if unknown := set(arguments.only.split(",")) - set(stores):
        parser.error(f"unknown store: {', '.join(unknown)}")
    results = {}
    print("| store | send | thousand instructions per message | to the plain INSERT |\n|---|---|--:|--:|")
    for store in arguments.only.split(","):
        with tempfile.TemporaryDirectory() as folder:
            results[store] = counts = measure(stores[store](Path(folder, "data")))
        for name, count in counts.items():
            print(f"| {store} | {name} | {count / 1000:.0f} | {count / counts[PLAIN]:.2f} |")
    if arguments.json:
        print(json.dumps(results))


if __name__ == "__main__":
    main()
