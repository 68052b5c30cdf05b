"""The inbox and the handler wrapper, through each driver."""

import asyncio
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import timedelta

import drivers
import pytest
from django.test import RequestFactory, override_settings

import sendoff
import sendoff.django
from sendoff._worker.summary import summary, until_quote
from sendoff.testing import delivery


async def add_effect(driver, connection):
    await drivers.resolve(driver.execute(connection, "INSERT INTO effects VALUES (1)"))


def effects(store):
    return len(store.query("SELECT n FROM effects"))


def test_a_message_is_admitted_once_per_consumer(driver, connection):
    rows = [("billing", "shop", "é"), ("billing", "shop", "É"), ("billing", "web", "é"), ("mail", "shop", "é")]
    for expected in (True, False):
        with driver.transaction(connection):
            assert [driver.api.admit(connection, *row) for row in rows] == [expected] * 4


@pytest.mark.parametrize("autocommit", [False, True], ids=["implicit", "autocommit"])
@pytest.mark.parametrize("first_fails", [False, True], ids=["first-commits", "first-fails"])
def test_two_concurrent_deliveries_apply_once(driver, store, first_fails, autocommit):
    entered, calls = threading.Event(), []

    async def apply(connection, message):
        calls.append(message.json())
        await add_effect(driver, connection)
        if not entered.is_set():
            entered.set()
            # Leave time for the other delivery to reach the inbox.
            await drivers.resolve((asyncio if driver.is_async else time).sleep(0.1))
            if first_fails:
                raise sendoff.Reject

    handle, request = drivers.handler(driver, store.url, apply, autocommit), delivery("t", json=7)
    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(handle, *request)
        first.add_done_callback(lambda _: entered.set())
        entered.wait()
        second = pool.submit(handle, *request)
        assert (first.result(), second.result()) == (422 if first_fails else 204, 204)
    assert calls == ([7, 7] if first_fails else [7])
    assert effects(store) == 1


@pytest.mark.parametrize("autocommit", [False, True], ids=["implicit", "autocommit"])
def test_a_lost_transaction_is_not_reported_as_success(driver, store, autocommit):
    async def careless(connection, message):
        await add_effect(driver, connection)
        # Any error ends a PostgreSQL transaction. The others need a deadlock or a full disk, so imitate that.
        with suppress(Exception):
            sql = "SELECT 1 / 0" if driver.dialect == "postgres" else "ROLLBACK"
            await drivers.resolve(driver.execute(connection, sql))

    handle, request = drivers.handler(driver, store.url, careless, autocommit), delivery("t")
    if driver.dialect == "postgres":
        with pytest.raises(Exception, match="transaction"):
            handle(*request)
    else:
        assert handle(*request) == 422
    assert effects(store) == 0


@pytest.mark.parametrize("driver", drivers.PLAIN[2:], ids=["sqlite3"])
def test_only_the_commit_decides_the_answer(connection, store, caplog):
    @contextmanager
    def connect():
        with suppress(KeyError):
            yield connection
        if effects(store):
            raise OSError("cannot release")

    with pytest.raises(KeyError):
        sendoff.handler("billing", connect)(lambda *_: {}[0])(*delivery("t"))
    handle = sendoff.handler("billing", connect)(lambda given, _: given.execute("INSERT INTO effects VALUES (1)"))
    assert handle(*delivery("t")) == 204
    assert "failed after its commit" in caplog.text and "cannot release" in caplog.text


ASYNCHRONOUS = [one for one in drivers.ALL if one.is_async] or [drivers.DbApi("psycopg-async", "postgres", True)]


@pytest.mark.parametrize("driver", ASYNCHRONOUS, ids=lambda driver: driver.name)
def test_a_plain_function_must_not_drop_its_writes(driver, store):
    def write(connection, _):
        return driver.execute(connection, "INSERT INTO effects VALUES (1)")

    async def returns_it(*given):
        return write(*given)

    for drops in (lambda *given: [write(*given)], lambda *given: write(*given) and write(*given)):
        with pytest.raises(sendoff.InvalidInput, match="never awaited"):
            drivers.handler(driver, store.url, drops)(*delivery("t"))
    for apply in (write, returns_it, lambda *_: None):
        assert drivers.handler(driver, store.url, apply)(*delivery("t")) == 204
    assert effects(store) == 2


def test_a_stored_error_has_no_values(driver, store):
    store.query("CREATE TABLE IF NOT EXISTS people (name varchar(20) UNIQUE, age integer CHECK (age < 200))")
    for rows in ("('it''s secret', 1), ('it''s secret', 2)", "('a', 'secret')", "('secret', 200)"):
        insert = f"INSERT INTO people VALUES {rows}"
        with pytest.raises(Exception, match="(?i)duplicate|integer|constraint") as raised:
            drivers.handler(
                driver, store.url, lambda given, _, sql=insert: drivers.resolve(driver.execute(given, sql))
            )(*delivery("t"))
        assert (
            re.search("(?i)duplicate|integer|constraint", text := until_quote(summary(raised.value)))
            and "secret" not in text
        )


def test_mysql_removes_expired_inbox_rows(stores, monkeypatch):
    store = stores["mysql"]
    sendoff.testing.reset(store.connection)
    store.query("INSERT INTO sendoff_inbox (consumer, source, id, handled_at) VALUES ('c', 's', 'old', 1)")
    monkeypatch.setattr(sendoff._inbox, "_SWEEP_CHANCE", 1)
    store.connection.begin()
    assert sendoff.admit(store.connection, "c", "s", "new")
    store.connection.commit()
    assert store.query("SELECT id FROM sendoff_inbox") == [(b"new",)]


def test_bad_requests_never_reach_the_database(monkeypatch):
    handle = sendoff.handler("billing", pytest.fail)(pytest.fail)
    headers, body = delivery("t", body="a")
    assert handle(headers, b"b") == handle({}, body) == 401
    assert handle({**headers, "sendoff-id": "other"}, body) == 400
    with pytest.raises(sendoff.InvalidInput, match="raw bytes"):
        handle(headers, "a")
    monkeypatch.delenv("SENDOFF_WEBHOOK_SECRETS")
    with pytest.raises(sendoff.InvalidInput, match="no webhook secret"):
        handle(headers, body)


def test_a_blocking_handler_refuses_a_coroutine_function():
    with pytest.raises(sendoff.InvalidInput, match="sendoff.aio.handler"):
        sendoff.handler("billing", pytest.fail)(add_effect)


def test_a_generator_is_refused_and_admits_nothing(stores):
    def generator(connection, message):
        yield

    async def async_generator(connection, message):
        yield

    store = stores["sqlite"]
    sendoff.testing.reset(store.connection)
    for apply in (generator, async_generator):
        for module in (sendoff, sendoff.aio):
            with pytest.raises(sendoff.InvalidInput, match="generator"):
                module.handler("billing", pytest.fail)(apply)
        hidden = sendoff.handler("billing", lambda: store.connection)(lambda *given, apply=apply: apply(*given))
        with pytest.raises(sendoff.InvalidInput, match="generator"):
            hidden(*delivery("t"))
    assert store.query("SELECT id FROM sendoff_inbox") == []


@pytest.mark.parametrize("dialect", ["postgres", "mysql", "sqlite"])
def test_reset_empties_the_inbox_quarantine(stores, dialect):
    store = stores[dialect]
    table = "sendoff.inbox_quarantine" if dialect == "postgres" else "sendoff_inbox_quarantine"
    store.query(
        f"INSERT INTO {table} (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at) "
        f"VALUES ('c', 's', '1', 't', '{{}}', '', 'rejected', '', 1, {'now()' if dialect == 'postgres' else 1})"
    )
    sendoff.testing.reset(store.connection)
    assert store.query(f"SELECT id FROM {table}") == []


QUEUEING = [drivers.DbApi("psycopg-async", "postgres", is_async=True)]
QUEUEING += [driver for driver in drivers.ALL if driver.package == "aiosqlite"]


@pytest.mark.parametrize("driver", QUEUEING, ids=lambda driver: driver.name)
def test_a_write_that_waits_behind_a_rollback_is_refused(driver, connect, store):
    connection = connect(autocommit=True)
    slow = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000) SELECT max(i) FROM n"

    async def race(write):
        await connection.execute("BEGIN")
        steps = connection.execute(slow), connection.execute("ROLLBACK"), write
        return (await asyncio.gather(*steps, return_exceptions=True))[-1]

    aio = sendoff.aio
    for write in (aio.send(connection, "t"), aio.admit(connection, "c", "s", 1), aio.barrier.create(connection, 1, [])):
        assert isinstance(drivers.wait(race(write)), sendoff.NotInTransaction)
    assert sendoff.testing.sent(store.connection) == []


@pytest.mark.parametrize("driver", [drivers.Django("django", "sqlite")], ids=["django"])
def test_the_django_view(connection):
    seen = []
    view = sendoff.django.handler("billing", using=connection.alias)(lambda _, message: seen.append(message.json()))

    def post(headers, body):
        return view(RequestFactory().post("/", body, "application/octet-stream", headers=headers)).status_code

    request = delivery("t", json=1)
    assert [post(*request), post(*request), post(*delivery("t", body="not JSON"))] == [204, 204, 422]
    headers, body = delivery("t", body="not JSON")
    rejected = view(RequestFactory().post("/", body, "text/plain", headers=headers))
    assert (rejected.content, rejected["content-type"]) == (b"the body is not JSON", "text/plain; charset=utf-8")
    assert view(RequestFactory().get("/")).status_code == 405
    with override_settings(DATA_UPLOAD_MAX_MEMORY_SIZE=1):
        assert post(*delivery("t", json=22)) == 413
    assert seen == [1]


if drivers.FULL:

    def test_an_asyncpg_pool_survives_a_connection_that_is_being_terminated(stores):
        import asyncpg

        url = stores["postgres"].url

        async def use():
            pool = await asyncpg.create_pool(url, min_size=1, max_size=1)
            try:
                # The server's last error has arrived, but the end of its stream has not.
                error = b"SFATAL\0C57P01\0Mterminating\0\0"
                pool._holders[0]._con._protocol.data_received(b"E" + (len(error) + 4).to_bytes(4, "big") + error)
                with pytest.raises(asyncpg.InternalClientError):
                    await sendoff.aio.send_in_own_transaction(pool, "orders")
                assert await pool.fetchval("SELECT 1") == 1
            finally:
                pool.terminate()

        asyncio.run(asyncio.wait_for(use(), 30))

    def test_an_asyncpg_pool(stores):
        import asyncpg

        async def apply(connection, message):
            with pytest.raises(sendoff.InvalidInput, match="sendoff.aio"):
                sendoff.send(connection, "blocking")
            await sendoff.aio.send(connection, "invoices.made")

        async def deliver_twice(request):
            async with asyncpg.create_pool(store.url, min_size=2, max_size=2) as pool:
                handle = sendoff.aio.handler("billing", pool.acquire)(apply)
                return await asyncio.gather(handle(*request), handle(*request))

        store = stores["postgres"]
        sendoff.testing.reset(store.connection)
        assert drivers.wait(deliver_twice(delivery("t"))) == [204, 204]
        assert [message.topic for message in sendoff.testing.sent(store.connection)] == ["invoices.made"]


@pytest.mark.parametrize("driver", [drivers.Django("django", "sqlite")], ids=["django"])
@pytest.mark.parametrize(("pause", "status"), [(False, 425), (True, 429)])
def test_retry_after_is_passed_on(connection, pause, status):
    @sendoff.django.handler("billing", using=connection.alias)
    def view(*_):
        raise sendoff.RetryAfter(timedelta(seconds=1.5), pause=pause)

    headers, body = delivery("t", json=1)
    response = view(RequestFactory().post("/", body, "text/plain", headers=headers))
    assert (response.status_code, response["Retry-After"]) == (status, "2")
