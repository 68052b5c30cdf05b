"""Sends through each driver."""

import base64
import enum
import re
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import drivers
import pytest
from opentelemetry import trace

import sendoff
from sendoff.testing import sent

AWKWARD = "12\" crêpe 🎪 C:\\new 'a' %s %(a)s ? :p1 $1"

one_driver = pytest.mark.parametrize("driver", drivers.PLAIN[2:], ids=["sqlite3"])


def test_the_relay_publishes_what_was_committed(driver, connection, store):
    with driver.transaction(connection):
        id = driver.api.send(connection, "orders.placed", key=AWKWARD, json={"item": AWKWARD}, headers={"é": AWKWARD})
        driver.api.send(connection, "files", key=AWKWARD, body=bytes(range(256)), id=AWKWARD, source="shop")
        assert sent(store.connection) == []
    first, second = store.relay()
    assert re.fullmatch("app-[0-9a-f]{16}", first.pop("source"))
    assert first == {
        "id": id,
        "topic": "orders.placed",
        "key": AWKWARD,
        "headers": {"content-type": "application/json", "é": AWKWARD},
        "body": '{"item":"12\\" crêpe 🎪 C:\\\\new \'a\' %s %(a)s ? :p1 $1"}',
    }
    assert (second["id"], second["source"]) == (AWKWARD, "shop")
    assert base64.b64decode(second["body_base64"]) == bytes(range(256))
    assert UUID(id).version == 7


def test_a_rollback_sends_nothing(driver, connection, store):
    with pytest.raises(ZeroDivisionError), driver.transaction(connection):
        driver.api.send(connection, "orders.placed", id="1", key="")
        assert driver.api.testing.sent(connection) == [sendoff.Message("1", "app", "orders.placed", key="")]
        raise ZeroDivisionError
    assert sent(store.connection) == []


def test_only_a_delayed_message_is_cancelled(driver, connection, store):
    with driver.transaction(connection):
        driver.api.send(connection, "reminders", id=AWKWARD, delay=timedelta(days=1))
        driver.api.send(connection, "orders.placed", id=1)
    with pytest.raises(ZeroDivisionError), driver.transaction(connection):
        assert driver.api.cancel(connection, AWKWARD) is True
        raise ZeroDivisionError
    with driver.transaction(connection):
        assert driver.api.cancel(connection, AWKWARD, source="other") is False
        assert [driver.api.cancel(connection, id) for id in (1, AWKWARD, AWKWARD)] == [False, True, False]
    assert [message.id for message in sent(store.connection)] == ["1"]


def test_cancel_spares_another_message_with_the_same_seq(driver, connection, store):
    with driver.transaction(connection):
        driver.api.send(connection, "reminders", id="new", delay=timedelta(days=1))
    store.query(f"UPDATE sendoff{'.' if store.dialect == 'postgres' else '_'}message_key SET id = 'old'")
    with driver.transaction(connection):
        assert driver.api.cancel(connection, "old") is False


def test_writes_are_refused_in_autocommit_mode(driver, connect, store):
    connection = connect(autocommit=True)
    with pytest.raises(sendoff.NotInTransaction):
        driver.api.send(connection, "orders.placed")
    with pytest.raises(sendoff.NotInTransaction):
        driver.api.admit(connection, "billing", "shop", "1")
    with pytest.raises(sendoff.NotInTransaction):
        driver.api.barrier.seal(connection, "batch")
    assert sent(store.connection) == []


def test_an_explicit_transaction_in_autocommit_mode_is_accepted(driver, connect, store):
    connection = connect(autocommit=True)
    if isinstance(driver, drivers.Django):
        connection.set_autocommit(False)
    else:
        drivers.wait(driver.execute(connection, "BEGIN"))
    driver.api.send(connection, "orders.placed")
    assert sent(store.connection) == []
    drivers.wait(driver.execute(connection, "COMMIT"))
    assert len(sent(store.connection)) == 1


def test_due_times_keep_their_instant(driver, connection):
    due_at = datetime(2400, 1, 1, 5, 30, 0, 123457, timezone(timedelta(hours=5, minutes=30)))
    earliest = datetime.now(UTC) + timedelta(days=1)
    with driver.transaction(connection):
        driver.api.send(connection, "fixed", due_at=due_at)
        driver.api.send(connection, "delayed", delay=timedelta(days=1))
        [fixed], [delayed] = (driver.api.testing.sent(connection, topic) for topic in ("fixed", "delayed"))
    assert fixed.due_at == due_at
    assert earliest <= delayed.due_at <= datetime.now(UTC) + timedelta(days=1)


def test_a_fixed_id_is_a_duplicate_until_the_reset(driver, connection, store):
    with driver.transaction(connection):
        driver.api.send(connection, "t", id=1)
    with pytest.raises(Exception, match="(?i)duplicate|unique"), driver.transaction(connection):
        driver.api.send(connection, "t", id=1)
    with driver.transaction(connection):
        driver.api.testing.reset(connection)
        driver.api.send(connection, "again", id=1)
    assert [message.topic for message in sent(store.connection)] == ["again"]


def test_migrate_creates_the_schema_that_the_relay_expects(driver, connect, new_store):
    store = new_store(driver.dialect)
    connection = connect(url=store.url)
    for _ in range(2):
        with driver.transaction(connection):
            driver.api.migrate(connection)
    with driver.transaction(connection):
        id = driver.api.send(connection, "t")
    assert [message["id"] for message in store.relay()] == [id]
    assert "migrated from" not in store.run("migrate")


@pytest.mark.parametrize("autocommit", [False, True], ids=["implicit", "autocommit"])
def test_several_processes_can_migrate_at_once(driver, new_store, autocommit):
    store, together = new_store(driver.dialect), threading.Barrier(3)
    store.query("CREATE TABLE orders (n integer)")
    if driver.dialect == "postgres" and (autocommit or driver.package.startswith("psycopg")):
        store.query(f"ALTER DATABASE {store.url.rpartition('/')[2]} SET default_transaction_isolation = serializable")

    def migrate(_):
        connection = drivers.wait(driver.connect(store.url, autocommit))
        try:
            with nullcontext() if autocommit else driver.transaction(connection):
                if driver.dialect == "mysql":
                    # The transaction's snapshot is then older than Sendoff's tables.
                    drivers.wait(driver.execute(connection, "DO (SELECT count(*) FROM orders)"))
                together.wait(drivers.PATIENCE_SECONDS)
                driver.api.migrate(connection)
        finally:
            drivers.wait(connection.close())

    with ThreadPoolExecutor(together.parties) as pool:
        list(pool.map(migrate, range(together.parties)))
    assert "migrated from" not in store.run("migrate")


def test_a_read_only_sqlite_database_that_is_up_to_date_needs_no_migration(stores):
    with closing(sqlite3.connect(f"file:{stores['sqlite'].url.partition(':')[2]}?mode=ro", uri=True)) as connection:
        sendoff.migrate(connection)
        assert not connection.in_transaction


def test_mysql_can_be_migrated_without_the_trigger(new_store):
    store = new_store("mysql")
    sendoff.migrate(store.connection, trigger=False)
    assert store.query("SHOW TRIGGERS") == []
    assert store.relay() == []


def test_a_failed_sqlite_migration_changes_nothing(new_store):
    store = new_store("sqlite")
    store.query("CREATE TABLE sendoff_inbox (other)")
    with pytest.raises(Exception, match="handled_at"):
        sendoff.migrate(store.connection)
    assert store.query("SELECT name FROM sqlite_master") == [("sendoff_inbox",)]


def test_another_postgres_schema(new_store, configure, monkeypatch):
    store = new_store("postgres")
    configure(schema="messaging", source="shop")
    with pytest.raises(sendoff.InvalidInput, match="sendoff migrate"):
        sendoff.migrate(store.connection)
    monkeypatch.setenv("SENDOFF_POSTGRES_SCHEMA", "messaging")
    store.run("migrate")
    sendoff.migrate(store.connection)
    with store.connection.transaction():
        assert sendoff.admit(store.connection, "billing", "shop", 1)
        sendoff.send(store.connection, "t")
    assert [message["source"] for message in store.relay()] == ["shop"]
    with pytest.raises(sendoff.InvalidInput):
        configure(schema='a"b')


@one_driver
def test_common_python_values_are_converted(connection):
    topic = enum.Enum("Topic", {"PLACED": "orders.placed"}, type=str).PLACED
    values = [UUID(int=1), Decimal("1.10"), date(2030, 1, 2)]
    sendoff.send(connection, topic, key=7, id=UUID(int=1), json=values)
    sendoff.send(connection, "t", json=None, headers={"Content-Type": "application/x"})
    first, second = sent(connection)
    assert (first.topic, first.key, first.id) == ("orders.placed", "7", str(UUID(int=1)))
    assert first.json() == [str(UUID(int=1)), "1.10", "2030-01-02"]
    assert (second.body, second.headers) == (b"null", {"Content-Type": "application/x"})


@one_driver
@pytest.mark.parametrize(
    "arguments",
    [
        {"json": "private", "body": "private"},
        {"json": ["private", float("nan")]},
        {"json": {"private"}},
        {"json": "private\ud800"},
        {"body": {"private": 1}},
        {"key": True},
        {"headers": {"attempt": 1}},
        {"headers": ["private"]},
        {"due_at": 1893456000},
        {"delay": 60},
        {"delay": timedelta.max},
        {"delay": timedelta(), "due_at": datetime(2030, 1, 1, tzinfo=UTC)},
    ],
    ids=ascii,
)
def test_bad_arguments_are_refused_without_quoting_the_payload(connection, arguments):
    with pytest.raises(sendoff.InvalidInput) as raised:
        sendoff.send(connection, "t", **arguments)
    assert "private" not in str(raised.value)
    assert sent(connection) == []


@one_driver
def test_only_connections_are_accepted(connection):
    for other in (connection.cursor(), "sqlite:shop.db", None):
        with pytest.raises(sendoff.InvalidInput, match="expected the connection"):
            sendoff.send(other, "t")


def test_a_blocking_call_refuses_an_asynchronous_connection(stores):
    connection = drivers.wait(drivers.DbApi("psycopg-async", "postgres", True).connect(stores["postgres"].url))
    with pytest.raises(sendoff.InvalidInput, match="sendoff.aio"):
        sendoff.send(connection, "t")
    drivers.wait(connection.close())


@one_driver
def test_the_active_span_is_carried_unless_a_parent_is_given(connection):
    context = trace.SpanContext(1, 2, False, trace.TraceFlags(1), trace.TraceState([("a", "b")]))
    with trace.use_span(trace.NonRecordingSpan(context)):
        sendoff.send(connection, "t")
        sendoff.send(connection, "t", headers={"Traceparent": "mine"})
    sendoff.send(connection, "t")
    assert [message.headers for message in sent(connection)] == [
        {"traceparent": f"00-{1:032x}-{2:016x}-01", "tracestate": "a=b"},
        {"Traceparent": "mine"},
        {},
    ]
