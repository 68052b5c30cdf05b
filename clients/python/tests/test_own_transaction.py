"""`send_in_own_transaction`, through each driver."""

from contextlib import ExitStack, closing

import drivers
import pytest
from applications import DRIVERS, Application
from django.db.transaction import atomic
from django.test import TestCase
from drivers import wait

import sendoff
from sendoff.testing import sent

POSTGRES, _, SQLITE = drivers.PLAIN


def among(*chosen):
    return pytest.mark.parametrize("driver", chosen, ids=lambda driver: driver.name)


def ids(store):
    return [message.id for message in sent(store.connection)]


@among(*DRIVERS)
def test_it_commits_wakes_and_returns_the_connection(driver, store, monkeypatch):
    hints = []
    monkeypatch.setattr(sendoff._hints, "listeners", {lambda: hints.append(1)})
    with ExitStack() as stack:
        is_django = isinstance(driver, drivers.Django)
        connect = stack.enter_context(closing(driver.connect(store.url))) if is_django else None
        connect = connect or Application(driver, store.url, stack).connect
        pool = getattr(connect, "__self__", connect)
        first = driver.api.send_in_own_transaction(pool, "t", key=7, json=1)
        with pytest.raises(Exception, match=r"(?i)duplicate|unique"):
            driver.api.send_in_own_transaction(pool, "t", id=first)
        # More than any of the pools has connections.
        rest = [driver.api.send_in_own_transaction(pool, "t") for _ in range(16 if drivers.FULL else 1)]
    assert (ids(store), len(hints)) == ([first, *rest], 1 + len(rest))


@pytest.mark.parametrize("autocommit", [False, True])
def test_it_takes_a_function_in_either_mode(driver, store, autocommit):
    def connect():
        opened = driver.connect(store.url, autocommit)
        return opened if driver.is_async else closing(opened)

    assert [driver.api.send_in_own_transaction(connect, "t")] == ids(store)


def test_the_callers_transaction_is_refused_and_left_open(driver, store, connection):
    with driver.transaction(connection):
        wait(driver.execute(connection, "INSERT INTO effects VALUES (1)"))
        for pool in (connection, lambda: connection):
            with pytest.raises(sendoff.InvalidInput, match=r"already in a transaction|expected a pool"):
                driver.api.send_in_own_transaction(pool, "t")
        assert store.effects() == []
    assert (store.effects(), ids(store)) == ([1], [])


@among(SQLITE)
def test_a_plain_send_names_it(connect):
    with pytest.raises(sendoff.NotInTransaction, match="send_in_own_transaction"):
        sendoff.send(connect(autocommit=True), "t")


@among(drivers.Django("django", "sqlite"))
def test_djangos_test_case_does_not_count_as_a_transaction(store, connection):
    class Case(TestCase):
        databases = frozenset([connection.alias])

    with ExitStack() as stack:
        stack.callback(Case._rollback_atomics, Case._enter_atomics())
        sendoff.send_in_own_transaction(connection, "t")
        with atomic(connection.alias), pytest.raises(sendoff.InvalidInput):
            sendoff.send_in_own_transaction(connection, "t")
        assert len(sent(connection)) == 1
    assert ids(store) == []


@drivers.slow
@among(drivers.SqlAlchemy("postgresql+psycopg2", "postgres"))
def test_the_message_outlives_a_scoped_sessions_rollback(driver, store):
    from sqlalchemy.orm import scoped_session, sessionmaker

    engine = driver.engine(store.url)
    session = scoped_session(sessionmaker(engine))
    with closing(session):
        sendoff.send(session, "undone")
        kept = [sendoff.send_in_own_transaction(pool, "t") for pool in (session, engine, engine.begin)]
        with pytest.raises(sendoff.InvalidInput, match="already in a transaction"):
            sendoff.send_in_own_transaction(sessionmaker(session.connection()), "t")
    engine.dispose()
    assert ids(store) == kept


@drivers.slow
@among(drivers.SqlAlchemy("sqlite", "sqlite"))
@pytest.mark.parametrize("kind", ["StaticPool", "SingletonThreadPool"])
def test_a_pool_that_shares_its_connection(driver, store, kind):
    from sqlalchemy import orm, pool

    engine = driver.engine(store.url, poolclass=getattr(pool, kind))
    with engine.begin() as connection:
        sendoff.send(connection, "t", id="callers")
        for given in (engine, orm.sessionmaker(engine), lambda: orm.Session(engine)):
            with pytest.raises(sendoff.InvalidInput, match="already in a transaction"):
                sendoff.send_in_own_transaction(given, "t")
        assert ids(store) == []
    sendoff.send_in_own_transaction(engine, "t", id="own")
    engine.dispose()
    assert ids(store) == ["callers", "own"]


@drivers.slow
@among(POSTGRES)
def test_it_gives_up_on_a_pool_that_the_caller_has_emptied(store, monkeypatch):
    import asyncpg

    monkeypatch.setattr(sendoff._own_transaction, "_WAIT_SECONDS_MAX", 0.1)

    async def use():
        async with asyncpg.create_pool(store.url, min_size=1, max_size=1) as pool, pool.acquire():
            await sendoff.aio.send_in_own_transaction(pool, "t")

    with pytest.raises(sendoff.SendoffError, match="if the caller holds a connection"):
        wait(use())
