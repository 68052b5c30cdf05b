"""A handler that commits, rolls back or closes the connection it was given."""

import sqlite3
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress
from operator import attrgetter

import drivers
import psycopg
import pytest
from django.db import connections

import sendoff
from sendoff.testing import delivery, sent

modes = pytest.mark.parametrize("autocommit", [False, True], ids=["implicit", "autocommit"])


def only(condition):
    return pytest.mark.parametrize("driver", list(filter(condition, drivers.ALL)), ids=lambda driver: driver.name)


def handler(driver, store, *steps, autocommit=False):
    """A step is a number to insert, an exception to raise, a method to call or a statement."""

    async def apply(connection, _):
        for step in steps:
            if isinstance(step, int):
                await drivers.resolve(driver.execute(connection, f"INSERT INTO effects VALUES ({step})"))
            elif isinstance(step, type):
                raise step
            elif step == "ignored error":
                with suppress(Exception):
                    await drivers.resolve(driver.execute(connection, "INSERT INTO missing VALUES (1)"))
            elif step.islower():
                await drivers.resolve(getattr(connection, step)())
            else:
                await drivers.resolve(driver.execute(connection, step))

    return drivers.handler(driver, store.url, apply, autocommit)


def effects(store):
    return [n for (n,) in store.query("SELECT n FROM effects ORDER BY n")]


@modes
@only(lambda driver: not isinstance(driver, drivers.Asyncpg))
def test_a_commit_takes_effect_only_with_the_handlers_own(driver, store, autocommit, caplog):
    request, steps = delivery("t"), (1, "commit", 2, "commit", "close", 3)
    with pytest.raises(ZeroDivisionError):
        handler(driver, store, *steps, ZeroDivisionError, autocommit=autocommit)(*request)
    assert handler(driver, store, *steps, sendoff.Reject, autocommit=autocommit)(*request) == 422
    assert effects(store) == []
    assert [handler(driver, store, *steps, autocommit=autocommit)(*request) for _ in range(2)] == [204, 204]
    assert effects(store) == [1, 2, 3]
    assert "committed" not in caplog.text


@modes
@only(lambda driver: not isinstance(driver, drivers.Asyncpg | drivers.Django))
def test_a_rollback_returns_to_the_last_commit(driver, store, autocommit):
    request = delivery("t")
    with pytest.raises(sendoff.NotInTransaction, match="did not commit"):
        handler(driver, store, 1, "rollback", 2, autocommit=autocommit)(*request)
    steps = (3, "rollback", 4, "commit", 5, "ignored error", "rollback", 6)
    assert [handler(driver, store, *steps, autocommit=autocommit)(*request) for _ in range(2)] == [204, 204]
    assert effects(store) == [4, 6]


@only(lambda driver: not isinstance(driver, drivers.Asyncpg | drivers.Django) and driver.name != "aiomysql")
def test_closing_discards_what_was_not_committed(driver, store):
    assert handler(driver, store, 1, "commit", 2, "close", 3, "commit")(*delivery("t")) == 204
    assert effects(store) == [1, 3]


@only(lambda driver: driver.dialect == "postgres" and not isinstance(driver, drivers.Asyncpg | drivers.Django))
def test_a_helper_can_catch_a_deferred_constraint_at_its_commit(driver, store):
    store.query("CREATE TABLE IF NOT EXISTS once (n integer UNIQUE DEFERRABLE INITIALLY DEFERRED)")

    async def apply(connection, _):
        await drivers.resolve(driver.execute(connection, "INSERT INTO once VALUES (1), (1)"))
        with pytest.raises(Exception, match="once_n_key"):
            await drivers.resolve(connection.commit())
        await drivers.resolve(connection.rollback())
        await drivers.resolve(driver.execute(connection, "INSERT INTO effects VALUES (1)"))
        # pg8000 has no class for this error.
        if "pg8000" in driver.name:
            await drivers.resolve(connection.commit())

    assert (drivers.handler(driver, store.url, apply)(*delivery("t")), effects(store)) == (204, [1])


@modes
@only(lambda driver: driver.dialect == "postgres")
def test_postgres_refuses_a_commit_statement(driver, store, autocommit):
    async def apply(connection, _):
        await drivers.add_effect(driver, connection, 1)
        with pytest.raises(Exception, match="must not run COMMIT") as refusal:
            await drivers.resolve(driver.execute(connection, "COMMIT"))
        raise refusal.value

    request = delivery("t")
    assert drivers.handler(driver, store.url, apply, autocommit)(*request) == 422
    assert (handler(driver, store, 2)(*request), effects(store)) == (204, [2])


@modes
@only(lambda driver: driver.dialect == "postgres")
def test_a_write_after_a_refused_commit_that_propagates_is_not_repeated(driver, store, autocommit):
    async def apply(connection, _):
        try:
            await drivers.resolve(driver.execute(connection, "COMMIT"))
        finally:
            await drivers.add_effect(driver, connection, 1)

    assert drivers.handler(driver, store.url, apply, autocommit)(*delivery("t")) == 422


@modes
@only(lambda driver: driver.dialect != "postgres")
def test_a_commit_that_cannot_be_deferred_is_not_repeated(driver, store, autocommit, caplog):
    request, commit = delivery("t"), "ALTER TABLE effects COMMENT ''" if driver.dialect == "mysql" else "COMMIT"
    # Without a transaction, sqlite3 can raise an error of its own as it rolls back.
    with pytest.raises((ZeroDivisionError, sqlite3.OperationalError)):
        handler(driver, store, 1, commit, ZeroDivisionError, autocommit=autocommit)(*request)
    assert [handler(driver, store, 1, autocommit=autocommit)(*request) for _ in range(2)] == [422, 422]
    assert "may have committed some of its writes" in caplog.text

    for steps in ((2, commit, 3), (4, commit, 5, "commit", 6)):
        request = delivery("t")
        assert [handler(driver, store, *steps, autocommit=autocommit)(*request) for _ in range(2)] == [204, 204]
    assert effects(store) == [1, 2, 3, 4, 5, 6]


@modes
def test_a_write_after_a_rollback_statement_is_not_repeated(driver, store, autocommit, caplog):
    assert handler(driver, store, 1, "ROLLBACK", 2, ZeroDivisionError, autocommit=autocommit)(*delivery("t")) == 422
    assert "its later writes may have committed" in caplog.text


def test_an_applications_error_with_sqlites_words_does_not_count_as_a_rollback(driver, store):
    async def apply(connection, _):
        await drivers.resolve(driver.execute(connection, "ROLLBACK"))
        await drivers.add_effect(driver, connection, 1)
        raise OSError("the upload was interrupted by a disk I/O error, or the disk is full")

    assert drivers.handler(driver, store.url, apply)(*delivery("t")) == 422


def test_an_error_that_is_its_own_cause_does_not_count_as_a_rollback(driver, store):
    async def apply(connection, _):
        await drivers.resolve(driver.execute(connection, "ROLLBACK"))
        error = KeyError()
        raise error from error

    assert drivers.handler(driver, store.url, apply)(*delivery("t")) == 422


@only(lambda driver: driver.dialect == "sqlite")
def test_a_full_sqlite_database_that_propagates_is_retried(driver, store):
    # The limit belongs to the connection, and SQLite raises it to the present size of the file.
    steps = ("PRAGMA max_page_count = 1", "INSERT INTO effects VALUES (zeroblob(50000000))")

    async def apply(connection, _):
        try:
            for step in steps:
                await drivers.resolve(driver.execute(connection, step))
        finally:
            await drivers.resolve(driver.execute(connection, "PRAGMA max_page_count = 1000000"))

    error = assert_is_retried(driver, store, drivers.handler(driver, store.url, apply), Exception)
    assert "disk is full" in "".join(traceback.format_exception(error))


@modes
def test_a_handler_that_calls_rollback_and_raises_is_retried(driver, store, autocommit):
    async def apply(connection, _):
        await drivers.add_effect(driver, connection, 1)
        if isinstance(driver, drivers.Django):
            connection.set_rollback(True)
        elif hasattr(connection, "rollback"):
            await drivers.resolve(connection.rollback())
        raise ZeroDivisionError

    assert_is_retried(driver, store, drivers.handler(driver, store.url, apply, autocommit), ZeroDivisionError)


@only(lambda driver: driver.name in ("sqlite3", "psycopg2"))
def test_a_handler_that_rolls_back_the_real_connection_and_raises_is_retried(driver, store):
    async def apply(connection, _):
        # This cursor needs the real connection.
        type(connection.cursor())(connection).execute("INSERT INTO effects VALUES (1)")
        connection.rollback()
        raise ZeroDivisionError

    assert_is_retried(driver, store, drivers.handler(driver, store.url, apply), ZeroDivisionError)


@drivers.slow
@only(lambda driver: isinstance(driver, drivers.SqlAlchemy) and not driver.is_async)
def test_a_handler_that_rolls_back_a_session_of_its_own_and_raises_is_retried(driver, store):
    from sqlalchemy import text
    from sqlalchemy.orm import Session

    async def apply(connection, _):
        session = Session(connection.connection() if driver.session else connection)
        session.execute(text("INSERT INTO effects VALUES (1)"))
        session.rollback()
        raise ZeroDivisionError

    assert_is_retried(driver, store, drivers.handler(driver, store.url, apply), ZeroDivisionError)


@contextmanager
def rival_for_seats(store):
    """Holds seat 1 and asks for seat 0, so a transaction that holds seat 0 and asks for seat 1 loses a deadlock."""
    with drivers.plain_connection(store.url) as rival, ThreadPoolExecutor() as threads:
        rival.begin()
        # The server rolls back the transaction that has written less.
        rival.cursor().executemany("INSERT INTO seats VALUES (%s)", [(n,) for n in range(1, 100)])
        threads.submit(rival.cursor().execute, "INSERT INTO seats VALUES (0)")
        yield


@only(lambda driver: driver.dialect == "mysql")
@pytest.mark.parametrize("reaction", ["none", "wrap", "group", "roll back"])
def test_a_deadlock_that_propagates_is_retried(driver, store, reaction):
    store.query("CREATE TABLE IF NOT EXISTS seats (n integer PRIMARY KEY)")

    async def lose_deadlock(connection):
        await drivers.resolve(driver.execute(connection, "INSERT INTO seats VALUES (0)"))
        with rival_for_seats(store):
            await drivers.resolve(driver.execute(connection, "INSERT INTO seats VALUES (1)"))

    async def apply(connection, _):
        try:
            await lose_deadlock(connection)
        except Exception as error:
            if reaction == "wrap":
                raise KeyError from error
            if reaction == "group":
                raise drivers.group(error) from None
            if reaction == "roll back":
                await drivers.resolve(connection.rollback())
            raise

    error = assert_is_retried(driver, store, drivers.handler(driver, store.url, apply), Exception)
    assert "Deadlock found" in "".join(traceback.format_exception(error))


@drivers.slow
@only(lambda driver: driver.dialect == "mysql" and isinstance(driver, drivers.SqlAlchemy))
def test_a_deadlock_in_a_sessions_flush_is_retried(driver, store):
    from sqlalchemy import Column, Integer
    from sqlalchemy.orm import declarative_base

    class Seat(declarative_base()):
        __tablename__ = "seats"
        n = Column(Integer, primary_key=True, autoincrement=False)

    async def apply(session, _):
        session.add(Seat(n=0))
        await drivers.resolve(session.flush())

        with rival_for_seats(store):
            session.add(Seat(n=1))
            await drivers.resolve(session.flush())

    store.query("CREATE TABLE IF NOT EXISTS seats (n integer PRIMARY KEY)")
    assert_is_retried(driver, store, drivers.handler(driver, store.url, apply), Exception)


@only(lambda driver: driver.name == "pymysql")
def test_handlers_that_go_on_after_rollbacks_at_the_same_time_are_all_rejected(driver, store, monkeypatch):
    both_have_looked, record = threading.Barrier(2), sendoff._guard.record

    async def record_together(*arguments):
        # Each has locked the gap where the markers were, so the two inserts deadlock.
        both_have_looked.wait(drivers.PATIENCE_SECONDS)
        return await record(*arguments)

    patch_guard = threading.Barrier(2, lambda: monkeypatch.setattr(sendoff._guard, "record", record_together))

    async def apply(connection, _):
        connection.cursor().execute("ROLLBACK")
        patch_guard.wait(drivers.PATIENCE_SECONDS)

    handle = drivers.handler(driver, store.url, apply)
    with ThreadPoolExecutor() as threads:
        assert list(threads.map(lambda _: handle(*delivery("t")), range(2))) == [422, 422]


def assert_is_retried(driver, store, failing_handler, error_class):
    request = delivery("t")
    with pytest.raises(error_class) as raised:
        failing_handler(*request)
    assert (handler(driver, store, 2)(*request), effects(store)) == (204, [2])
    return raised.value


@only(lambda driver: driver.name == "pymysql")
def test_a_mysql_connection_returns_to_autocommit_mode(driver, connect, store):
    connection = connect(autocommit=True)

    def reject(*_):
        raise sendoff.Reject

    for apply, status in ((lambda *_: None, 204), (reject, 422)):
        assert sendoff.handler("billing", lambda: nullcontext(connection))(apply)(*delivery("t")) == status
        assert connection.get_autocommit()


@only(lambda driver: driver.name == "pymysql")
def test_a_failure_keeps_the_record_of_a_concurrent_delivery(driver, store):
    request, other = delivery("t"), handler(driver, store, 1)

    async def lose_a_deadlock(connection, _):
        connection.cursor().execute("ROLLBACK")
        assert other(*request) == 204

    assert drivers.handler(driver, store.url, lose_a_deadlock)(*request) == 422
    assert (other(*request), effects(store)) == (204, [1])


@only(lambda driver: driver.name in ("psycopg", "psycopg2", "sqlite3"))
def test_a_with_block_is_deferred_and_the_connection_is_restored(driver, connection, store):
    def apply(given, message):
        assert isinstance(given, type(connection))
        with given:
            sendoff.send(given, "kept")
        with suppress(KeyError), given:
            sendoff.send(given, "undone")
            raise KeyError
        assert sent(store.connection) == []

    # psycopg prepares a statement at its sixth use.
    for _ in range(7):
        sendoff.testing.reset(store.connection)
        assert sendoff.handler("billing", lambda: nullcontext(connection))(apply)(*delivery("t")) == 204
    sendoff.send(connection, "later")
    connection.commit()
    assert [message.topic for message in sent(store.connection)] == ["kept", "later"]


@drivers.slow
@only(lambda driver: driver.name == "psycopg2")
@pytest.mark.parametrize("factory", ["extensions.connection", "extras.DictConnection"])
def test_psycopg2s_functions_accept_the_connection_of_a_handler_that_commits(driver, store, factory):
    import psycopg2.extras
    from psycopg2 import extensions, sql

    kind, text, seen = attrgetter(factory)(psycopg2), "é'\\\"", []

    @sendoff.handler("billing", lambda: psycopg2.connect(store.url, connection_factory=kind))
    def handle(connection, message):
        if message.json():
            extensions.register_type(extensions.new_type((23,), "MARKED", lambda n, _: f"#{n}"), connection)
        with connection, connection.cursor() as cursor:
            query = sql.SQL("SELECT {} AS {}, 1").format(sql.Literal(text), sql.Identifier(text))
            cursor.execute(query.as_string(connection))
            seen.append((isinstance(connection, kind), cursor.description[0].name, *cursor.fetchone()))
            psycopg2.extras.execute_values(cursor, "INSERT INTO effects VALUES %s", [(1,)])
        raise sendoff.Reject

    assert [handle(*delivery("t", json=registers)) for registers in (True, False)] == [422, 422]
    assert (seen, effects(store)) == ([(True, text, text, "#1"), (True, text, text, 1)], [])


@only(lambda driver: driver.name == "psycopg")
@modes
def test_a_psycopg_pipeline(driver, connect, store, autocommit):
    connection, request = connect(autocommit), delivery("t")
    connection.cursor_factory = psycopg.RawCursor

    def deliver(sql):
        def apply(given, _):
            sendoff.send(given, "reply")
            given.commit()
            with suppress(psycopg.errors.DivisionByZero):
                given.execute("SELECT 1 / 0").fetchall()
            given.rollback()
            given.execute(sql)

        return sendoff.handler("billing", lambda: nullcontext(connection))(apply)(*request)

    with connection.pipeline():
        with pytest.raises((sendoff.NotInTransaction, psycopg.errors.DivisionByZero)):
            deliver("SELECT 1 / 0")
        assert deliver("INSERT INTO effects VALUES (1)") == 204
        assert (effects(store), len(sent(store.connection))) == ([1], 1)


@pytest.mark.parametrize(
    "driver", [drivers.PLAIN[0], drivers.DbApi("psycopg-async", "postgres", True)], ids=["sync", "async"]
)
def test_an_autocommit_pipeline_is_not_a_transaction(driver, connect, store):
    connection = connect(autocommit=True)
    pipeline = connection.pipeline()
    drivers.wait(pipeline.__aenter__() if driver.is_async else pipeline.__enter__())
    drivers.wait(connection.execute("BEGIN"))
    driver.api.send(connection, "inside")
    for sql in ("COMMIT", "SELECT pg_sleep(0.01)"):
        drivers.wait(connection.execute(sql))
        with pytest.raises(sendoff.NotInTransaction):
            driver.api.send(connection, "outside")
    drivers.wait((pipeline.__aexit__ if driver.is_async else pipeline.__exit__)(None, None, None))
    assert [message.topic for message in sent(store.connection)] == ["inside"]


@pytest.mark.parametrize("dialect", ["postgres", "sqlite"] + ["mysql"] * drivers.FULL)
def test_a_handler_commits_with_djangos_autocommit_setting_off(stores, dialect, monkeypatch):
    store, driver = stores[dialect], drivers.Django("django", dialect)
    store.query("DELETE FROM effects")
    with closing(driver.connect(store.url)):
        monkeypatch.setitem(connections[store.url].settings_dict, "AUTOCOMMIT", False)
        connections[store.url].close()
        assert (handler(driver, store, 1, "commit")(*delivery("t")), effects(store)) == (204, [1])


@only(lambda driver: driver.name in ("psycopg2", "sqlite3"))
def test_a_handler_that_constructs_a_cursor_and_catches_errors_loses_nothing(driver, store):
    async def apply(connection, _):
        with suppress(Exception):
            type(connection.cursor())(connection).execute("INSERT INTO effects VALUES (1)")

    handle = drivers.handler(driver, store.url, apply)
    assert ([handle(*delivery("t")) for _ in range(2)], effects(store)) == ([204, 204], [1, 1])


@drivers.slow
@only(lambda driver: driver.name == "psycopg2")
def test_psycopg2_needs_no_second_connection(driver, store, new_store):
    full = new_store("postgres").prepare()
    with closing(driver.connect(full.url)) as connection:
        store.query(f"ALTER DATABASE {connection.info.dbname} ALLOW_CONNECTIONS false")
        handle = sendoff.handler("billing", lambda: nullcontext(connection))(
            lambda given, _: given.cursor().execute("INSERT INTO effects VALUES (1)")
        )
        assert (handle(*delivery("t")), effects(full)) == (204, [1])
