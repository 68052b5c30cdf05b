"""A rolling deploy from 0.1.7: the migration runs while the old programs are busy. Run it as `./test rolling`."""

import json
import os
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit
from uuid import uuid4

import pytest
from replica import connect

BINARIES = {"old": os.environ["SENDOFF_TEST_OLD_BINARY"], "new": os.environ["SENDOFF_TEST_BINARY"]}
CLIENTS = {"old": os.environ["SENDOFF_TEST_OLD_CLIENT"], "new": str(Path(__file__).parents[3] / "clients/python/src")}
SERIAL = {"postgres": "serial", "mysql": "serial", "sqlite": "integer PRIMARY KEY"}
# Longer than a lease and a poll, so that an old program that could still work would have done so.
QUIET_SECONDS = 12


class Shop:
    def __init__(self, dialect, folder):
        self.dialect, self.folder, self.processes = dialect, folder, []
        self.url = f"sqlite:{folder}/shop.db"
        if dialect != "sqlite":
            self.url, name = os.environ[f"SENDOFF_TEST_{dialect.upper()}_URL"], f"rolling_{uuid4().hex}"
            self.query(f"CREATE DATABASE {name}")
            self.url = urlsplit(self.url)._replace(path=f"/{name}").geturl()

        self.run("old", "migrate").check_returncode()
        self.query("CREATE TABLE orders (number integer)")
        self.query(f"CREATE TABLE invoices (position {SERIAL[dialect]}, number integer, replica text)")
        self.query("CREATE TABLE reports (replica text)")

    def query(self, sql):
        with closing(connect(self.url)) as db:
            if self.url.startswith("postgres"):
                db.autocommit = True
            cursor = db.cursor()
            cursor.execute(sql)
            rows = [tuple(row) for row in cursor.fetchall()] if cursor.description else []
            db.commit()
            return rows

    def count(self, rows):
        return self.query(f"SELECT count(*) FROM {rows}")[0][0]

    def command(self, release, *arguments):
        return [BINARIES[release], *arguments, "--store", self.url]

    def run(self, release, *arguments, lines=None):
        command = self.command(release, *arguments)
        return subprocess.run(
            command, cwd=self.folder, input=lines, capture_output=True, text=True, timeout=120, check=False
        )

    def start(self, release, command):
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": CLIENTS[release], "SENDOFF_BINARY": BINARIES[release]}
        with open(self.folder / f"{release}-{len(self.processes)}.log", "w") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def replica(self, release, action):
        program = Path(__file__).with_name("replica.py")
        return self.start(release, [sys.executable, "-B", program, self.url, release, action])

    def relay(self, release, mode):
        return self.start(release, self.command(release, "relay", "--mode", mode, "--to", f"file:{release}.jsonl"))

    def migrate(self, tool):
        if tool == "command":
            migrated = self.run("new", "migrate")
            assert migrated.returncode == 0, migrated.stderr
        else:
            assert self.replica("new", "migrate").wait(120) == 0
        (self.folder / "migrated").touch()

    def published(self, release):
        """The source and id of each whole line in a relay's file."""
        path = self.folder / f"{release}.jsonl"
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        return [(message["source"], message["id"]) for message in map(json.loads, lines)]

    def stop_sending(self, sender):
        (self.folder / "stop-sending").touch()
        assert sender.wait(60) == 0, "the old sender met an error"
        return self.count("orders")

    def check_published(self, ids):
        """A receiver's inbox applies a message once only if its repeats have the same source."""

        def everything():
            return {*self.published("old"), *self.published("new")}

        until(lambda: {id for _, id in everything()} >= ids)
        assert sorted(id for _, id in everything() if id in ids) == sorted(ids)


def until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.fixture(params=["postgres", "mysql", "sqlite"])
def shop(request, tmp_path):
    shop = Shop(request.param, tmp_path)
    yield shop
    for process in shop.processes:
        process.terminate()
    for process in shop.processes:
        process.wait(60)


@pytest.mark.parametrize("tool", ["command", "printed"])
def test_old_workers_stop_and_each_order_is_billed_once(shop, tool):
    shop.replica("old", "work")
    shop.relay("old", "lanes")
    until(lambda: "billing" in shop.run("old", "subscribers").stdout)
    sender = shop.replica("old", "send")
    until(lambda: shop.count("invoices") > 50 and shop.published("old"))

    # On SQLite, an open handler would keep the write lock that any migration needs.
    has_open_handler = shop.dialect != "sqlite"
    if has_open_handler:
        shop.run("old", "send", "--topic", "reports.wanted", "monthly").check_returncode()
        until((shop.folder / "old-reporting").exists)

    shop.migrate(tool)
    billed_by_old, placed_before = shop.count("invoices"), shop.count("orders")
    time.sleep(QUIET_SECONDS)
    assert (shop.count("invoices"), shop.count("reports")) == (billed_by_old, 0)
    assert shop.run("old", "relay", "--once", "--to", "stdout:").returncode != 0

    shop.replica("new", "work")
    shop.relay("new", "lanes")
    until(lambda: shop.count("invoices") > billed_by_old)
    placed = shop.stop_sending(sender)
    until(lambda: shop.count("invoices") >= placed and shop.count("reports") >= has_open_handler)

    invoices = [number for (number,) in shop.query("SELECT number FROM invoices ORDER BY position")]
    assert sorted(invoices, key=lambda number: number % 7) == sorted(range(1, placed + 1), key=lambda n: n % 7)
    assert shop.count("invoices WHERE replica = 'old'") == billed_by_old
    assert shop.query("SELECT replica FROM reports") == [("new",)] * has_open_handler

    shop.check_published({f"events.{kind}-{n}" for kind in ("placed", "billed") for n in range(1, placed + 1)})
    assert max(int(id.rpartition("-")[2]) for _, id in shop.published("old") if id.startswith("events.")) <= placed_before


@pytest.mark.parametrize("mode", ["lanes", "row-locks"])
def test_an_old_relay_publishes_nothing_that_is_sent_later(shop, mode):
    shop.relay("old", mode)
    sender = shop.replica("old", "send")
    until(lambda: len(shop.published("old")) > 50)

    shop.migrate("command")
    placed_before = shop.count("orders")
    time.sleep(2)
    published_by_old = shop.published("old")
    time.sleep(QUIET_SECONDS)

    shop.relay("new", mode)
    placed = shop.stop_sending(sender)
    shop.check_published({f"{topic}.placed-{n}" for topic in ("orders", "events") for n in range(1, placed + 1)})

    assert shop.published("old") == published_by_old
    assert max(int(id.rpartition("-")[2]) for _, id in published_by_old) <= placed_before < placed


@pytest.mark.parametrize("shop", ["postgres", "mysql"], indirect=True)
def test_handlers_that_always_overlap_do_not_starve_the_migration(shop):
    for _ in range(3):
        shop.replica("old", "export")
    until(lambda: "exports" in shop.run("old", "subscribers").stdout)

    backlog = 3000
    numbers = "".join(f"{number}\n" for number in range(backlog))
    shop.run("old", "send", "--topic", "exports.wanted", "--lines", lines=numbers).check_returncode()
    until(lambda: shop.count("reports") > 30)

    shop.migrate("command")
    assert shop.count("reports") < backlog / 2
