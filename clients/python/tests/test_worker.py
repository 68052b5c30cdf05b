"""Workers with the real relay, through each driver."""

import asyncio
import json
import os
import signal
import sqlite3
import subprocess
import threading
import time
from contextlib import ExitStack, closing, suppress
from datetime import timedelta
from pathlib import Path

import drivers
import pytest
from drivers import PATIENCE_SECONDS, add_effect, subscribe, wait
from processes import QUICK, command_line, eventually, relays

import sendoff
import sendoff.django
import sendoff.testing

ASYNC = drivers.DbApi("psycopg-async", "postgres", is_async=True)
SQLITE = drivers.PLAIN[2]


def among(*chosen):
    return pytest.mark.parametrize("driver", chosen, ids=lambda driver: driver.name)


def each_driver_or(*quick):
    return among(*(drivers.ALL if drivers.FULL else quick))


@pytest.fixture
def store(new_store, driver, monkeypatch):
    """Subscribers stay registered, so each test has its own."""
    for name, value in QUICK.items():
        monkeypatch.setenv(name, value)
    return new_store(driver.dialect).prepare()


@pytest.fixture
def worker(driver, store):
    if isinstance(driver, drivers.Django):
        worker = sendoff.django.Worker(driver.connect(store.url).alias)
    else:
        connect = (lambda opened: opened) if driver.is_async else closing
        worker = driver.module.Worker(lambda: connect(driver.connect(store.url)), store=store.url)
    yield worker
    wait(worker.stop(timedelta(0)))


def send(store, *messages):
    store.query("BEGIN")
    sendoff.send_all(store.connection, messages)
    store.query("COMMIT")


def is_empty(store):
    return not store.query(f"SELECT 1 FROM {store.unfinished}")


def quarantined(store):
    table = store.table("outbox_delivery")
    rows = store.query(f"SELECT failures FROM {table} WHERE quarantined_at IS NOT NULL ORDER BY message_seq")
    return [json.loads(failures)[0]["error"] for (failures,) in rows]


async def block(driver, event):
    """Like a careless handler, it ignores a cancellation."""
    if not driver.is_async:
        return event.wait(PATIENCE_SECONDS)
    with suppress(asyncio.CancelledError):
        await asyncio.to_thread(event.wait, PATIENCE_SECONDS)


@each_driver_or(ASYNC, *drivers.PLAIN[1:])
def test_subscribers_apply_once_in_order_and_fail_alone(driver, store, worker, caplog):
    seen, failures = [], [3]

    async def billing(connection, message):
        await add_effect(driver, connection, message.json())
        if message.json() in failures:
            raise KeyError(failures.pop())
        seen.append(message)

    async def mail(connection, message):
        await add_effect(driver, connection, 100 + message.json())
        if message.json() == 8:
            raise sendoff.Reject("no address")
        if message.json() == 9:
            raise ValueError("no template\nsecret parameters")

    subscribe(worker, "billing", "orders.>", billing)
    subscribe(worker, "mail", ["orders.*"], mail, attempts_max=2, batch_max=10)
    wait(worker.start())
    send(store, *({"topic": "orders.placed", "key": n // 8 * n, "id": n, "json": n} for n in range(10)))
    expected = [*range(10), *range(100, 108)]
    eventually(lambda: len(quarantined(store)) == 2 and store.effects() == expected)
    wait(worker.stop())

    assert (store.effects(), worker.running, relays(os.getpid())) == (expected, False, [])
    assert [message.json() for message in seen if message.key == "0"] == list(range(8))
    assert sendoff.Message("0", "app", "orders.placed", "0", {"content-type": "application/json"}, b"0") in seen
    errors = "\n".join(quarantined(store))
    assert "Reject: no address" in errors and "ValueError: no template" in errors and "secret" not in errors
    assert "KeyError: 3" in caplog.text
    show = [os.environ["SENDOFF_TEST_BINARY"], "messages", "show", "9", "--json", "--store", store.url]
    show += ["--source", "_subscriber.mail.app"]
    [shown] = json.loads(subprocess.check_output([*show, "--bodies"]))["messages"]
    assert shown["error_detail"] == "ValueError: no template\nsecret parameters"
    assert "secret" not in subprocess.check_output(show, text=True)

    history = [f"SELECT 1 FROM {store.table(name)}" for name in ("outbox_outcome", "outbox_activity")]
    assert all(map(store.query, history))
    sendoff.testing.reset(store.connection)
    assert not any(map(store.query, history))


@drivers.slow
@among(*drivers.PLAIN)
def test_any_text_passes_the_pipe(driver, store, worker, caplog):
    # pytest-xdist cannot pass on a log with a lone surrogate.
    caplog.set_level("CRITICAL", "sendoff")
    text, seen = "a\u2028b\u2029c\U0001f600", []

    @worker.subscribe("s", "t")
    def apply(_, message):
        seen.append((message.key, message.headers["h"], message.body))
        raise sendoff.Reject(f"x\ud800\0y {text}")

    with worker:
        send(store, {"topic": "t", "key": text, "headers": {"h": text}, "body": bytes(range(256))})
        [error] = eventually(lambda: quarantined(store))
    assert seen == [(text, text, bytes(range(256)))] and "Reject: x?" in error


@drivers.slow
@among(*(one for one in drivers.ALL if isinstance(one, drivers.Django) or getattr(one, "session", False)))
def test_a_failing_callback_drops_no_other_of_its_batch(driver, store, worker, caplog):
    called = []

    async def apply(connection, message):
        drivers.after_commit(connection, lambda: called.append(2 // message.json()))

    subscribe(worker, "s", "t", apply, batch_max=3)
    wait(worker.start())
    assert drivers.deliver_together(worker, "s", {str(n): n for n in range(3)}) == "applied"
    assert called == [2, 1] and "failed after its commit" in caplog.text and "could not handle" not in caplog.text


@among(drivers.PLAIN[0])
def test_a_send_wakes_the_relay(driver, store, worker, monkeypatch):
    async def apply(connection, message):
        await add_effect(driver, connection, 1)

    monkeypatch.setenv("SENDOFF_RELAY_POLL", "10m")
    subscribe(worker, "s", "t", apply)
    wait(worker.start())
    time.sleep(0.5)
    send(store, {"topic": "t"})
    eventually(lambda: store.effects() == [1])


@among(drivers.PLAIN[0], *(one for one in drivers.ALL if one.mode == "autocommit-option"))
def test_a_handler_that_hangs_loses_its_transaction_and_locks(driver, store, worker):
    release, resumed, hangs = threading.Event(), threading.Event(), [True]

    async def apply(connection, message):
        if hangs and hangs.pop():
            await add_effect(driver, connection, 1)
            await block(driver, release)
            resumed.set()
            with suppress(Exception):
                await add_effect(driver, connection, 2)
                await drivers.resolve(connection.commit())
        else:
            await add_effect(driver, connection, 3)

    worker.concurrency = 1
    subscribe(worker, "slow", "t", apply, timeout=timedelta(seconds=1))
    wait(worker.start())
    send(store, {"topic": "t"})
    # The retry needs the first attempt's lock on the inbox.
    eventually(lambda: is_empty(store))
    assert driver.is_async or not resumed.is_set()
    release.set()
    assert resumed.wait(PATIENCE_SECONDS)
    wait(worker.stop())
    eventually(lambda: not any(thread.name.startswith("sendoff") for thread in threading.enumerate()))
    assert store.effects() == [3]


@drivers.slow
@among(drivers.PLAIN[0])
def test_abandoned_threads_are_bounded_and_leave_room_for_others(driver, store, worker, caplog):
    release, calls = threading.Event(), []

    @worker.subscribe("stuck", "a", timeout=timedelta(milliseconds=100))
    def stuck(connection, message):
        calls.append(message)
        release.wait(PATIENCE_SECONDS)

    subscribe(worker, "other", "b", lambda connection, _: add_effect(driver, connection, 1))
    worker.concurrency = 2
    with worker:
        send(store, *[{"topic": "a"}] * 12)
        eventually(lambda: "too many handlers" in caplog.text)
        send(store, {"topic": "b"})
        eventually(store.effects)
        assert len(calls) <= 9
        release.set()
        eventually(lambda: is_empty(store))


@drivers.slow
@among(drivers.PLAIN[0])
@pytest.mark.parametrize(("pool_size", "hangs"), [(4, 1), (20, 2)])
def test_a_message_that_always_hangs_is_quarantined_and_stops_no_other(driver, store, pool_size, hangs):
    release, calls = threading.Event(), []

    def connect():
        return closing(driver.connect(store.url))

    def apply(connection, message):
        calls.append(message.id)
        if message.id == "bad":
            release.wait(PATIENCE_SECONDS)

    connect.max_size = pool_size
    worker = sendoff.Worker(connect, store=store.url)
    worker.subscribe("s", "t", apply, timeout=timedelta(seconds=1), attempts_max=4)
    with worker:
        send(store, {"topic": "t", "id": "bad"})
        eventually(lambda: quarantined(store))
        send(store, {"topic": "t", "id": "good"})
        eventually(lambda: "good" in calls)
        assert calls.count("bad") == hangs
        release.set()


@among(drivers.PLAIN[0], *[drivers.PLAIN[1], ASYNC] * drivers.FULL)
def test_a_connection_that_is_lost_during_a_handler_costs_no_attempt(driver, store, worker):
    kills = ["KILL CONNECTION_ID()" if driver.dialect == "mysql" else "SELECT pg_terminate_backend(pg_backend_pid())"]

    async def apply(connection, message):
        await add_effect(driver, connection, 1)
        if kills:
            await drivers.resolve(driver.execute(connection, kills.pop()))

    subscribe(worker, "once", "t", apply, attempts_max=1)
    wait(worker.start())
    send(store, {"topic": "t"})
    eventually(lambda: is_empty(store))
    assert store.effects() == [1]


@each_driver_or(*drivers.PLAIN)
def test_a_handler_that_has_lost_its_claim_commits_nothing(driver, store, worker):
    async def apply(connection, message):
        await add_effect(driver, connection, 1)
        await drivers.resolve(driver.execute(connection, f"UPDATE {store.table('outbox_delivery')} SET claim = 0"))

    subscribe(worker, "stale", "t", apply, attempts_max=1)
    wait(worker.start())
    send(store, {"topic": "t"})
    eventually(lambda: quarantined(store))
    assert "taken over" in quarantined(store)[0] and store.effects() == []
    sendoff.testing.reset(store.connection)
    assert is_empty(store)


@drivers.slow
@among(SQLITE)
def test_a_failure_to_connect_costs_no_attempt(driver, store):
    failures = []

    def connect():
        if failures:
            raise failures.pop()
        return driver.connect(store.url)

    worker = sendoff.Worker(connect, store=store.url.replace("sqlite:", "sqlite+pysqlite:///"))
    subscribe(worker, "once", "t", lambda connection, _: add_effect(driver, connection, 1), attempts_max=1)
    with worker:
        failures += [OSError] * 3
        send(store, {"topic": "t"})
        eventually(lambda: is_empty(store))
    assert (failures, store.effects()) == ([], [1])


def test_a_missing_sqlite_file_is_reported_where_its_folder_is(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    for url in [f"sqlite://{tmp_path}/missing.db", "sqlite:///missing.db"]:
        worker = sendoff.Worker(lambda: sqlite3.connect("other.db", check_same_thread=False), store=url)
        worker.subscribe("billing", "t", lambda *_: None)
        with pytest.raises(sendoff.SendoffError, match=f"sqlite:{tmp_path}/missing.db"):
            worker.start()


@among(SQLITE, *[drivers.PLAIN[0], ASYNC] * drivers.FULL)
@pytest.mark.parametrize("finishes", [True, False], ids=["finishes", "hangs"])
def test_stop_waits_for_handlers_within_its_limit(driver, store, worker, finishes):
    entered, release = threading.Event(), threading.Event()

    async def apply(connection, message):
        await add_effect(driver, connection, 1)
        entered.set()
        await block(driver, release)

    subscribe(worker, "slow", "t", apply)
    wait(worker.start())
    send(store, {"topic": "t"})
    assert entered.wait(PATIENCE_SECONDS)
    if finishes:
        threading.Timer(0.2, release.set).start()
    wait(worker.stop(timedelta(seconds=PATIENCE_SECONDS if finishes else 0.1)))
    assert (store.effects(), is_empty(store)) == (([1], True) if finishes else ([], False))
    release.set()
    wait(worker.start())
    eventually(lambda: is_empty(store))
    assert store.effects() == [1]


@among(SQLITE)
def test_the_relay_is_restarted_and_never_shows_the_store(driver, store, worker, caplog):
    subscribe(worker, "s", "t", lambda connection, _: add_effect(driver, connection, 1))
    with worker:
        [relay] = relays(os.getpid())
        assert command_line(relay)[1:] == [b"worker"]
        os.kill(relay, signal.SIGKILL)
        send(store, {"topic": "t"})
        eventually(store.effects)
    assert "the relay ended" in caplog.text


@among(SQLITE)
def test_other_topics_go_to_the_target(store, worker, tmp_path):
    published = tmp_path / "out.jsonl"
    worker.to = f"file:{published}"
    worker.subscribe("s", "t", pytest.fail)
    with worker:
        send(store, {"topic": "other"})
        eventually(lambda: published.exists() and '"other"' in published.read_text())


def test_each_failure_to_start_is_one_clear_error(tmp_path):
    sqlite3.connect(tmp_path / "empty.db").execute("CREATE TABLE t (n)")
    store = f"sqlite:{tmp_path}/empty.db"
    for options, code, text in [
        ({}, "no_store", "SENDOFF_STORE"),
        ({"store": store, "binary": tmp_path / "missing"}, "binary", "cannot find"),
        ({"store": store, "binary": "false"}, "relay", "did not start"),
        ({"store": store}, "relay", "migrate"),
        ({"store": "unknown://user:hunter2@127.0.0.1/"}, "relay", "did not start"),
        ({"store": store, "concurrency": 0}, "invalid", "concurrency"),
    ]:
        for module in (sendoff, sendoff.aio):
            worker = module.Worker(pytest.fail, **options)
            worker.subscribe("s", "t", pytest.fail)
            with pytest.raises(sendoff.SendoffError, match=text) as raised:
                wait(worker.start())
            assert (raised.value.code, worker.running, "hunter2" in str(raised.value)) == (code, False, False)
            assert not any("hunter2" in repr(entry.locals) for entry in raised.traceback[1:])


def test_a_binary_of_another_protocol_fails_the_start(tmp_path: Path) -> None:
    binary = tmp_path / "sendoff"
    # The real binary gets the line `start` with another version.
    other_start = """head -n 1 | sed 's/"protocol": *6/"protocol":5/'"""
    binary.write_text(f'#!/bin/sh\n{other_start} | "$SENDOFF_TEST_BINARY" "$@"\n')
    binary.chmod(0o755)
    worker = sendoff.Worker(pytest.fail, store=f"sqlite:{tmp_path}/shop.db", binary=binary)
    worker.subscribe("s", "t", pytest.fail)

    with pytest.raises(sendoff.SendoffError, match="speaks protocol 5, .* speaks 6; install version") as raised:
        worker.start()
    assert (raised.value.code, worker.running) == ("relay", False)


def test_bad_subscriptions_are_refused():
    worker = sendoff.Worker(pytest.fail)
    assert worker.subscribe("taken", "t")(print) is print
    good = {"name": "s", "topics": "t", "handler": print}
    for bad in [
        *({"name": name} for name in ("taken", "a.b", "", "x" * 65)),
        *({"topics": topics} for topics in ([], "", "a.>.b", "a.#", "a*", "$sendoff.barrier")),
        *({"timeout": timeout} for timeout in (60, timedelta(0), timedelta(hours=1))),
        *(
            {"handler": handler}
            for handler in (add_effect, 5, lambda message: None, lambda db, message, *, context: None)
        ),
        {"attempts_max": 0},
        {"batch_max": 101},
    ]:
        with pytest.raises(sendoff.InvalidInput):
            worker.subscribe(**good | bad)
    with pytest.raises(sendoff.InvalidInput, match="a pool"):
        sendoff.Worker(sqlite3.connect(":memory:"))


if drivers.FULL:

    @drivers.with_sqlalchemy_2
    @among(drivers.PLAIN[0])
    @pytest.mark.parametrize("kind", ["psycopg", "engine", "sessionmaker", "asyncpg", "async_sessionmaker"])
    def test_handlers_take_half_of_a_pool(store, kind):
        import asyncpg
        import psycopg_pool
        from sqlalchemy import create_engine, orm
        from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

        async def asyncpg_pool():
            return await asyncpg.create_pool(store.url, min_size=0, max_size=4)

        module = sendoff.aio if kind.startswith("async") else sendoff
        url = store.url.replace("postgres:", "postgresql+psycopg:")
        with ExitStack() as stack:
            if kind == "psycopg":
                pool = stack.enter_context(psycopg_pool.ConnectionPool(store.url, max_size=4, open=False))
            elif kind == "asyncpg":
                pool = wait(asyncpg_pool())
                stack.callback(lambda: wait(pool.close()))
            else:
                create = create_async_engine if module is sendoff.aio else create_engine
                engine = create(url, pool_size=3, max_overflow=1)
                stack.callback(lambda: wait(engine.dispose()))
                pool = {"sessionmaker": orm.sessionmaker, "async_sessionmaker": async_sessionmaker}.get(kind)
                pool = pool(engine) if pool else engine
            with pytest.raises(sendoff.InvalidInput, match="below the pool's size of 4"):
                wait(module.Worker(pool, store=url, concurrency=4).start())
            active, counts = set(), []

            async def apply(connection, message):
                active.add(message.id)
                counts.append(len(active))
                await drivers.resolve(asyncio.sleep(0.2) if module is sendoff.aio else threading.Event().wait(0.2))
                active.remove(message.id)

            worker = module.Worker(pool, store=url)
            subscribe(worker, "s", "t", apply)
            wait(worker.start())
            stack.callback(lambda: wait(worker.stop()))
            send(store, *[{"topic": "t"}] * 8)
            eventually(lambda: is_empty(store))
            assert (len(counts), max(counts)) == (8, 2)


def test_a_platform_without_a_binary_is_named(monkeypatch):
    monkeypatch.setattr("platform.system", lambda: "Windows")
    monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    monkeypatch.delenv("SENDOFF_BINARY", raising=False)
    worker = sendoff.Worker(pytest.fail, store="sqlite:shop.db")
    worker.subscribe("s", "t", pytest.fail)
    with pytest.raises(sendoff.SendoffError, match="there is none for Windows"):
        worker.start()
