"""A handler's transaction behaves like any other of the application's."""

import sqlite3
from contextlib import closing, nullcontext

import drivers
import psycopg
import pytest
from applications import DRIVERS
from drivers import is_serializable, resolve, wait
from processes import eventually
from test_worker import SQLITE, among

import sendoff
from sendoff import Isolation
from sendoff._drivers import run
from sendoff.testing import delivery

POSTGRES, MYSQL = drivers.PLAIN[:2]


@pytest.fixture
def sweeps(store, monkeypatch):
    """Makes every sweep due, and adds an expired record. Returns a function that finds that record unless it is locked."""
    monkeypatch.setattr(sendoff._inbox, "_SWEEP_CHANCE", 1)
    inbox, long_ago = store.table("inbox"), "'2000-01-01'" if store.dialect == "postgres" else 1
    store.query(f"INSERT INTO {inbox} (consumer, source, id, handled_at) VALUES ('old', 's', '1', {long_ago})")
    return lambda: store.query(f"SELECT 1 FROM {inbox} WHERE consumer = 'old' FOR UPDATE SKIP LOCKED")


@among(*(one for one in DRIVERS if one.dialect != "sqlite"))
def test_the_level_covers_calls_and_giving_up_and_no_other_subscriber(shop):
    seen = []

    async def look(connection, *_):
        seen.append(await is_serializable(connection, shop.url, "effects"))

    async def mail(_, message, context):
        if message.id == "bad":
            raise sendoff.Reject
        await resolve(context.transaction(shop.adapt(look)))

    options = {"transaction": False, "isolation": Isolation.SERIALIZABLE, "on_give_up": shop.handler(look)}
    shop.subscribe("email", "strict", mail, **options)
    shop.subscribe("billing", "usual", look)
    shop.store.query("INSERT INTO effects VALUES (1)")
    wait(shop.own.start())
    for topic, id in [("strict", "good"), ("usual", "next")]:
        shop.send(topic, id)
        shop.left(0)
    shop.send("strict", "bad")
    eventually(lambda: len(seen) == 3)
    assert seen == [True, False, True]


@among(POSTGRES, MYSQL)
def test_a_connection_in_autocommit_mode_gets_the_level_for_one_transaction(driver, store, connect):
    worker, seen = sendoff.Worker(pytest.fail), []

    def look(connection, _):
        seen.append(run(is_serializable(connection, store.url, "effects")))

    worker.subscribe("a", "t", look, isolation=Isolation.SERIALIZABLE)
    worker.subscribe("b", "t", look)
    store.query("INSERT INTO effects VALUES (1)")
    store.run("send", "--topic", "t", "{}")
    worker.drain(connection := connect(autocommit=True))
    assert seen == [True, False]
    if driver is POSTGRES:
        connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        sendoff.handler("c", lambda: nullcontext(connection))(look)(*delivery("t"))
        assert seen[2]


@drivers.slow
@among(POSTGRES, MYSQL)
@pytest.mark.parametrize("level", [Isolation.REPEATABLE_READ, Isolation.SERIALIZABLE])
def test_concurrent_handlers_without_conflicts_never_fail(shop, level):
    shop.subscribe("s", "t", lambda connection, _, context: shop.write(connection, context.attempt), isolation=level)
    shop.own.concurrency = 3
    shop.own.start()
    shop.send("t", *range(200))
    shop.left(0)
    assert shop.store.effects() == [1] * 200


@among(POSTGRES, MYSQL)
def test_a_webhook_sweeps_after_its_commit_and_survives_a_failed_sweep(connect, sweeps, caplog):
    seen = []
    # The first sweep finds no connection.
    for connections in ([connect()], [connect(), connect()]):
        handle = sendoff.handler("c", map(nullcontext, connections).__next__)(lambda *_: seen.append(sweeps()))
        assert handle(*delivery("t")) == 204
    assert (seen, sweeps(), caplog.text.count("cannot delete")) == ([[(1,)], [(1,)]], [], 1)


@among(MYSQL)
def test_an_admission_that_sweeps_takes_no_snapshot_and_blocks_no_other(store, connect, sweeps):
    first, second = connect(), connect()
    assert sendoff.admit(first, "c", "s", "1") and sendoff.admit(second, "c", "s", "2")
    store.query("INSERT INTO effects VALUES (1)")
    assert first.cursor().execute("SELECT n FROM effects") == 1
    first.commit()
    second.commit()
    assert sweeps() == []


@among(MYSQL)
def test_an_admission_leaves_a_subscribers_rows_to_its_relay(store, connect, sweeps):
    store.query("INSERT INTO sendoff_outbox_subscriber (name, topic, seen_at) VALUES ('old', 't', 0)")
    connection = connect()
    assert sendoff.admit(connection, "c", "s", "1")
    connection.commit()
    assert sweeps() == [(1,)]


@among(SQLITE)
@pytest.mark.parametrize("timeout", [0, 5])
def test_sqlite_connections_that_cannot_wait_for_the_relay_get_a_warning(shop, timeout, caplog):
    has_probed = []

    class Connection(sqlite3.Connection):
        def close(self):
            has_probed.append(super().close())

    path = shop.url.removeprefix("sqlite:")
    worker = sendoff.Worker(lambda: closing(Connection(path, timeout=timeout)), store=shop.url)
    worker.subscribe("s", "t", print)
    with worker:
        eventually(lambda: has_probed)
    assert ("database is locked" in caplog.text) == (timeout == 0)
