"""Runs clients/handler-cases.json on every driver and entry point."""

import asyncio
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from datetime import timedelta
from pathlib import Path

import drivers
import pytest
from applications import DRIVERS, Application
from conftest import query
from drivers import PATIENCE_SECONDS, resolve, wait
from processes import QUICK, eventually

import sendoff
from sendoff._drivers import database
from sendoff._worker import relay
from sendoff.testing import delivery

CASES = json.loads((Path(__file__).parents[2] / "handler-cases.json").read_text())["cases"]
SESSIONS = {
    "postgres": "SELECT pid FROM pg_stat_activity WHERE pid = {}",
    "mysql": "SELECT id FROM information_schema.processlist WHERE id = {}",
}
WAITING = {
    "postgres": "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'",
    "mysql": "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'UPDATE stock%'",
}
ALL_SESSIONS = {
    "postgres": "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'",
    "mysql": "SELECT id FROM information_schema.processlist WHERE db = DATABASE()",
}
OWN_SESSION = {"postgres": "SELECT pg_backend_pid()", "mysql": "SELECT CONNECTION_ID()"}
TENANT = ContextVar("tenant", default=None)
TAKE_STOCK = "UPDATE stock SET n = 1"


def applies(case, driver, entry):
    is_django = isinstance(driver, drivers.Django)
    holds = {
        "postgres": driver.dialect == "postgres",
        "not postgres": driver.dialect != "postgres",
        "server": driver.dialect != "sqlite",
        "deferred commits": not isinstance(driver, drivers.Asyncpg),
        # `drain` raises every error, so that the application's test fails.
        "commit callbacks": (is_django or getattr(driver, "session", False)) and entry != "drain",
        "reject": True,
        "worker": entry == "worker",
        "serializable": entry == "worker",
        "context": True,
        "timeout": entry == "worker" and drivers.FULL,
        "batches": entry == "worker",
        # Only Django's transactions are implicit.
        "outer transaction": is_django and entry != "worker",
    }
    needs = [holds[need] for need in case["needs"]]
    return all(needs) and ("take 6 s" not in case["steps"] or (drivers.FULL and entry != "drain"))


def for_driver(case, driver):
    """Gives the case its other outcome if its transaction ends. The client defers `rollback`, which asyncpg lacks."""
    keeps_transaction = "rollback" in case["steps"] and not isinstance(driver, drivers.Asyncpg)
    if "alone" not in case or keeps_transaction:
        return case
    return case | {"first": "rejected", "retry": "rejected", "rows": case["alone"]}


@contextmanager
def other_transaction():
    other = drivers.Django("django", "sqlite")
    with other.transaction(connection := other.connect("sqlite::memory:")):
        yield
        connection.set_rollback(True)


class Run:
    """One case. Its name is also its consumer, its topic and its message's id."""

    def __init__(self, name, case, app, store):
        self.name, self.case, self.app, self.store, self.driver = name, case, app, store, app.driver
        self.outcomes, self.requests, self.unknown = [], [], []
        self.calls = self.running = 0
        self.has_given_up = False
        self.applied = threading.Event()

    def report(self, outcome):
        self.outcomes.append(outcome)
        if outcome == "applied":
            self.applied.set()

    def give_up(self, *_):
        self.has_given_up = True

    def query(self, sql):
        return query(self.store.url, sql)

    def end_sessions(self, numbers):
        dialect = self.driver.dialect
        for number in numbers:
            # It may have ended by itself.
            with suppress(Exception):
                self.query(f"SELECT pg_terminate_backend({number})" if dialect == "postgres" else f"KILL {number}")
        eventually(lambda: not any(self.query(SESSIONS[dialect].format(number)) for number in numbers))

    async def apply(self, connection, message):
        if message.id != self.name:
            commit = [] if isinstance(self.driver, drivers.Asyncpg) else ["commit"]
            steps = [*commit, f"write {message.json()}"]
        else:
            steps = ["write retry"] if self.outcomes else self.case["steps"]
        if TENANT.get():
            steps = ["write leaked", *steps]
        self.calls += 1
        self.running += 1
        try:
            for step in steps:
                await self.step(connection, step)
        finally:
            self.running -= 1

    async def block(self, function, *arguments):
        return await asyncio.to_thread(function, *arguments) if self.driver.is_async else function(*arguments)

    async def step(self, connection, step):
        def execute(sql):
            return resolve(self.driver.execute(connection, sql))

        is_postgres = self.driver.dialect == "postgres"
        match step:
            case _ if step.startswith("write "):
                await execute(f"INSERT INTO written VALUES ('{step[6:]}')")
            case "throw":
                raise KeyError
            case "throw connection error":
                raise ConnectionResetError(104, "Connection reset by peer")
            case "reject":
                raise sendoff.Reject
            case "reject, wrapped":
                raise RuntimeError from drivers.group(sendoff.Reject())
            case "postpone, wrapped":
                raise drivers.group(sendoff.RetryAfter(timedelta(milliseconds=50)))
            case "see a later commit":
                self.query("INSERT INTO written VALUES ('other')")
                assert await (await database(connection)).query("SELECT 1 FROM written WHERE name = 'other'")
            case "expect serializable":
                assert await drivers.is_serializable(connection, self.store.url, "stock")
            case "set context":
                TENANT.set(self.name)
            case "acknowledge late":
                await resolve(self.driver.module.barrier.ack(connection, "cancelled", "member"))
            case "rollback" if isinstance(self.driver, drivers.Asyncpg):
                await execute("ROLLBACK")
            case "commit" | "rollback" if hasattr(connection, step):
                await resolve(getattr(connection, step)())
            case "commit" | "rollback":
                # A connection of SQLAlchemy 1.4.
                getattr(connection.begin(), step)()
            case "real begin" | "real commit" | "real rollback":
                with suppress(Exception):
                    await execute(step[5:].upper())
            case "swallow error":
                with suppress(Exception):
                    await execute("INSERT INTO stock VALUES (1)")
            case "break deferred constraint":
                await execute("INSERT INTO deferred VALUES (1), (1)")
            case "lose connection":
                [own] = await (await database(connection)).query(OWN_SESSION[self.driver.dialect])
                await self.block(self.end_sessions, own)
            case "lose every connection":
                numbers = {number for (number,) in self.query(ALL_SESSIONS[self.driver.dialect])}
                await self.block(self.end_sessions, numbers - {self.store.session})
            case "fail after commit":
                drivers.after_commit(connection, lambda: 1 / 0)
            case "take 6 s":
                await self.block(time.sleep, 6)
            case "outlast timeout":
                while not self.applied.is_set():
                    with suppress(asyncio.CancelledError):
                        await self.block(self.applied.wait)
            case "outlast timeout in a statement":
                # Longer than the test's patience. One long SLEEP would notice the closed socket by itself.
                await execute("SELECT pg_sleep(600)" if is_postgres else "SELECT " + ", ".join(["SLEEP(1)"] * 600))
            case "fill pool":
                await execute(TAKE_STOCK)
                # One more waits for the pool.
                size = self.app.pool_size or 2
                threads = ThreadPoolExecutor(size)
                self.requests = [threads.submit(self.app.execute, TAKE_STOCK) for _ in range(size)]
                waiting = WAITING[self.driver.dialect]
                await self.block(eventually, lambda: self.outcomes or len(self.query(waiting)) >= size - 1)
            case _:
                self.unknown.append(step)

    def send(self, *names):
        self.store.query("BEGIN")
        for name in names:
            # A quarantined message blocks its key.
            key = None if self.case.get("retry") == "rejected" else self.name
            sendoff.send(self.store.connection, self.name, id=self.name + name, json=name, key=key)
        self.store.query("COMMIT")

    def post(self):
        handle = self.driver.module.handler(self.name, self.app.connect)(self.app.adapt(self.apply))
        return {204: "applied", 422: "rejected"}[wait(handle(*delivery(self.name, id=self.name)))]

    def deliver(self, once):
        outer = other_transaction if "outer transaction" in self.case["needs"] else nullcontext
        while self.outcomes in ([], ["failed"]):
            try:
                with outer():
                    self.report(once())
            except Exception as error:  # noqa: BLE001
                print(self.case["name"], repr(error))
                self.report("failed")

    def check(self):
        eventually(lambda: not self.running)
        for request in self.requests:
            request.result(PATIENCE_SECONDS)
        assert (self.unknown, self.outcomes[0]) == ([], self.case["first"])
        if "lose every connection" in self.case["steps"]:
            self.app.drop_dead_connections()
        if self.case.get("retry") == "rejected":
            assert self.outcomes[-1] == "rejected"
        elif self.case["first"] != "rejected":
            calls = self.calls
            assert (self.outcomes[-1], self.post(), self.calls) == ("applied", "applied", calls)
        assert sorted(name for (name,) in self.store.query("SELECT name FROM written")) == self.case["rows"]
        self.app.execute(TAKE_STOCK)
        # It waits for any transaction that is left.
        locks = {
            "postgres": ["BEGIN", "LOCK written", "COMMIT"],
            "mysql": ["LOCK TABLE written WRITE", "UNLOCK TABLES"],
        }
        for statement in locks.get(self.driver.dialect, []):
            self.store.query(statement)


@pytest.fixture
def app(driver, store):
    with ExitStack() as stack:
        yield Application(driver, store.url, stack)


@pytest.fixture
def store(new_store, driver):
    store = new_store(driver.dialect).prepare()
    store.query("CREATE TABLE written (name varchar(10))")
    store.query("CREATE TABLE stock (n integer PRIMARY KEY)")
    store.query("INSERT INTO stock VALUES (1)")
    if driver.dialect == "postgres":
        store.query("CREATE TABLE deferred (n integer UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        store.query(f"SET lock_timeout = '{PATIENCE_SECONDS}s'")
    elif driver.dialect == "mysql":
        store.query(f"SET lock_wait_timeout = {PATIENCE_SECONDS}")
    if driver.dialect != "sqlite":
        [(store.session,)] = store.query(OWN_SESSION[driver.dialect])
    store.query("BEGIN")
    sendoff.barrier.create(store.connection, "cancelled", ["member"])
    sendoff.barrier.cancel(store.connection, "cancelled")
    store.query("COMMIT")
    store.relay()
    return store


def run_worker(run, worker):
    names = ["before", "", "after"] if "batches" in run.case["needs"] else [""]
    if len(names) == 1 or drivers.deliver_together(worker, run.name, {run.name + n: n for n in names}) != "applied":
        run.send(*names)
    eventually(lambda: not run.store.query(f"SELECT 1 FROM {run.store.unfinished} WHERE quarantined_at IS NULL"))


def run_webhook(run, worker):
    run.deliver(run.post)


def run_drain(run, worker):
    def drain():
        try:
            run.app.run(run.app.using(lambda connection: resolve(worker.drain(connection))))
        except Exception:
            # `drain` raises every error, but gives up only after a rejection.
            if run.has_given_up:
                return "rejected"
            raise
        return "applied"

    run.send("")
    run.deliver(drain)
    run.store.query(f"DELETE FROM {run.store.table('outbox')}")


def watch_answers(monkeypatch, runs):
    def watched(subscriber, line, send, *rest):
        run, ids = runs[subscriber.name], [message["id"] for message in line["messages"]]

        def answer(fields):
            outcome = fields["outcome"]
            if outcome == "disconnected" and any(step.startswith("lose ") for step in run.case["steps"]):
                outcome = "failed"
            if run.name in ids and outcome != "unavailable" and (len(ids) == 1 or outcome == "applied"):
                run.report(outcome)
            send(fields)

        return real(subscriber, line, answer, *rest)

    real = relay.Delivery
    monkeypatch.setattr(relay, "Delivery", watched)


@pytest.mark.parametrize("driver", DRIVERS if drivers.FULL else drivers.PLAIN[::2], ids=lambda driver: driver.name)
def test_the_table(driver, store, app, monkeypatch, subtests, spans):
    for name, value in QUICK.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(sendoff._inbox, "_SWEEP_CHANCE", 1)
    entries = {"webhook": run_webhook, "drain": run_drain, "worker": run_worker}
    for entry in entries if drivers.FULL else ["webhook" if driver.dialect == "sqlite" else "worker"]:
        chosen = {f"{entry}{n}": case for n, case in enumerate(CASES) if applies(case, driver, entry)}
        runs = {name: Run(name, for_driver(case, driver), app, store) for name, case in chosen.items()}
        worker = app.worker(store.url)
        for name, run in runs.items():
            options = {"timeout": timedelta(seconds=2)} if "timeout" in run.case["needs"] else {}
            if "serializable" in run.case["needs"]:
                options["isolation"] = sendoff.Isolation.SERIALIZABLE
            if entry == "drain":
                options["on_give_up"] = run.give_up
            worker.subscribe(name, name, app.adapt(run.apply), **options)
            app.stack.callback(run.applied.set)
        if entry == "worker":
            watch_answers(monkeypatch, runs)
            wait(worker.start())
            app.stack.callback(lambda worker=worker: wait(worker.stop(timedelta(0))))
        for run in runs.values():
            with subtests.test(f"{entry}: {run.case['name']}"):
                store.query("DELETE FROM written")
                entries[entry](run, worker)
                run.check()
                if entry == "worker" and "batches" not in run.case["needs"]:
                    first = next(span for span in spans() if span.name == f"process {run.name}")
                    assert first.status.is_ok == (run.case["first"] not in ("failed", "rejected"))
