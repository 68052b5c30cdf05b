"""A pool's dead connections, as after a restart, use no attempt of a handler without a transaction."""

from contextlib import ExitStack, closing
from datetime import timedelta

import drivers
import pytest
from processes import QUICK, eventually
from psycopg_pool import ConnectionPool

import sendoff
import sendoff.django

POOL_SIZE = 4
OTHER_SESSIONS = "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pool'"
WRITE = "INSERT INTO effects VALUES (1)"


def with_psycopg(store, stack):
    pool = stack.enter_context(ConnectionPool(f"{store.url}?application_name=pool", min_size=POOL_SIZE))

    def write(pool, _):
        with pool.connection() as connection:
            connection.execute(WRITE)

    return sendoff.Worker(pool, store=store.url), write


def with_django(store, stack):
    connection = drivers.Django("django", "postgres").connect(store.url)
    connection.settings_dict["OPTIONS"] = {"pool": {"min_size": POOL_SIZE}, "application_name": "pool"}
    stack.callback(connection.close_pool)
    connection.pool.open()

    return sendoff.django.Worker(store.url), lambda connection, _: connection.cursor().execute(WRITE)


def with_psycopg2(store, stack):
    from psycopg2.pool import ThreadedConnectionPool

    pool = ThreadedConnectionPool(POOL_SIZE, POOL_SIZE, store.url, application_name="pool")
    stack.callback(pool.closeall)

    def write(pool, _):
        connection = pool.getconn()
        try:
            connection.cursor().execute(WRITE)
            connection.commit()
        finally:
            pool.putconn(connection)

    return sendoff.Worker(pool, store=store.url), write


def with_sqlalchemy(store, stack):
    from sqlalchemy import create_engine, text

    url = store.url.replace("postgres:", "postgresql+psycopg2:", 1)
    engine = create_engine(url, connect_args={"application_name": "pool"})
    stack.callback(engine.dispose)
    with ExitStack() as connections:
        for _ in range(POOL_SIZE):
            connections.enter_context(engine.connect())

    def write(engine, _):
        with engine.begin() as connection:
            connection.execute(text(WRITE))

    return sendoff.Worker(engine, store=store.url), write


@pytest.fixture
def store(new_store, monkeypatch):
    monkeypatch.setenv("SENDOFF_RELAY_POLL", QUICK["SENDOFF_RELAY_POLL"])
    return new_store("postgres").prepare()


def run_one_message(store):
    with store.connection.transaction():
        id = sendoff.send(store.connection, "t")

    def ended():
        status = sendoff.message_status(store.connection, id)
        return status if status.state in ("handled", "quarantined") else None

    return eventually(ended)


@pytest.mark.parametrize(
    "application", [with_psycopg, with_django, *([with_psycopg2, with_sqlalchemy] if drivers.FULL else [])]
)
def test_a_single_attempt_survives_a_pool_of_dead_connections(store, application):
    with ExitStack() as stack:
        worker, write = application(store, stack)
        worker.subscribe("s", "t", write, transaction=False, attempts_max=1, backoff_first=timedelta(milliseconds=10))

        with worker:
            eventually(lambda: len(store.query(f"SELECT 1 {OTHER_SESSIONS}")) >= POOL_SIZE)
            store.query(f"SELECT pg_terminate_backend(pid, 10000) {OTHER_SESSIONS}")
            assert run_one_message(store).state == "handled"
    assert store.effects() == [1]


@pytest.mark.parametrize("is_of_database", [True, False])
def test_any_other_error_uses_an_attempt(store, is_of_database):
    calls = []

    def fail(connect, _):
        calls.append(1)
        if not is_of_database:
            raise ConnectionError("the other service is down")
        with connect() as connection:
            connection.execute("SET statement_timeout = 1")
            connection.execute("SELECT pg_sleep(10)")

    worker = sendoff.Worker(lambda: closing(drivers.plain_connection(store.url)), store=store.url)
    worker.subscribe("s", "t", fail, transaction=False, attempts_max=1)
    with worker:
        assert run_one_message(store).state == "quarantined"
    assert calls == [1]
