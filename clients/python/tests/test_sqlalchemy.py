"""What is particular to SQLAlchemy's ORM sessions."""

from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import drivers
import pytest
from applications import Shop
from processes import eventually
from sqlalchemy import Column, Integer, create_engine, create_mock_engine, event, text
from sqlalchemy.exc import IntegrityError, PendingRollbackError
from sqlalchemy.orm import Session, declarative_base, scoped_session, sessionmaker
from sqlalchemy.pool import SingletonThreadPool
from test_attempts import run_three_attempts
from test_worker import among

import sendoff
from sendoff.testing import sent

AUTOCOMMIT = {"isolation_level": "AUTOCOMMIT"}
Base = declarative_base()


class Order(Base):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)


@pytest.fixture
def sessions():
    engine = create_engine("sqlite://", future=True)
    with engine.begin() as connection:
        Base.metadata.create_all(connection)
        sendoff.migrate(connection)
    yield sessionmaker(engine)
    engine.dispose()


def test_pending_changes_are_flushed_before_a_send(sessions):
    session, order = scoped_session(sessions), Order()
    session.add(order)
    sendoff.send(session, "t")
    assert order.id == 1
    session.remove()


def test_a_flush_listener_can_send(sessions):
    event.listen(sessions, "after_flush", lambda session, _: sendoff.send(session, "flushed"))
    with sessions.begin() as session:
        session.add(Order())
    with sessions() as session:
        assert [message.topic for message in sent(session)] == ["flushed"]


def test_a_handler_can_connect_with_begin(sessions):
    handle = sendoff.handler("billing", sessions.begin)(lambda session, _: session.add(Order()))
    request = sendoff.testing.delivery("t")
    assert [handle(*request), handle(*request)] == [204, 204]
    with sessions() as session:
        assert session.query(Order).count() == 1


def test_a_failed_commit_of_a_second_engine_leaves_no_inbox_record(new_store):
    store = new_store("postgres").prepare()
    store.query("CREATE TABLE orders (id serial, n integer DEFAULT 0 UNIQUE INITIALLY DEFERRED)")
    first, second = (drivers.SqlAlchemy("postgresql+psycopg2", "postgres").engine(store.url) for _ in range(2))
    handle = sendoff.handler("billing", sessionmaker(first, binds={Order: second}))(lambda db, _: db.add(Order()))
    assert handle(*sendoff.testing.delivery("t")) == 204
    # The session's own order of commits varies.
    for _ in range(20):
        with pytest.raises(Exception, match="duplicate key"):
            handle(*sendoff.testing.delivery("t"))
    first.dispose()
    second.dispose()
    assert store.query("SELECT count(*) FROM sendoff.inbox, orders") == [(1,)]


def get_or_create(session, id):
    """A helper as FastAPI applications write them."""
    order = Order(id=id)
    try:
        session.add(order)
        session.commit()
        session.refresh(order)
    except IntegrityError:
        session.rollback()
        assert order not in session
    return session.get(Order, id)


@pytest.mark.parametrize("style", ["session", "begin", "scoped"])
def test_the_usual_helpers_commit_only_with_the_handler(sessions, style):
    scoped, commits, failures = scoped_session(sessions), [], [KeyError]
    with sessions.begin() as session:
        session.add(Order(id=1))
    event.listen(sessions, "after_commit", commits.append)

    def apply(given, _):
        session = scoped if style == "scoped" else given
        assert [get_or_create(session, id).id for id in (1, 2, 1)] == [1, 2, 1]
        with given, session.begin():
            session.add(Order(id=3))
        with suppress(IntegrityError), session.begin():
            session.add_all([Order(id=4), Order(id=1)])
        session.connection().commit()
        if failures:
            raise failures.pop()
        session.add(Order(id=5))

    connect = {"session": sessions, "begin": sessions.begin, "scoped": scoped}[style]
    handle, request = sendoff.handler("billing", connect)(apply), sendoff.testing.delivery("t")
    with pytest.raises(KeyError):
        handle(*request)
    assert (commits, sessions().query(Order).count()) == ([], 1)
    assert (handle(*request), len(commits)) == (204, 1)
    assert [order.id for order in sessions().query(Order)] == [1, 2, 3, 5]


def test_an_ignored_flush_error_fails_the_delivery(sessions):
    def apply(session, _):
        with suppress(IntegrityError):
            session.add_all([Order(id=1), Order(id=1)])
            session.commit()

    with pytest.raises(PendingRollbackError):
        sendoff.handler("billing", sessions)(apply)(*sendoff.testing.delivery("t"))


@pytest.mark.parametrize(
    "driver",
    [driver for driver in drivers.ALL if isinstance(driver, drivers.SqlAlchemy) and driver.is_async],
    ids=lambda driver: driver.name,
)
def test_an_asynchronous_begin_block_is_a_savepoint(driver, store):
    async def apply(connection, _):
        for topic in ("kept", "undone"):
            with suppress(AssertionError):
                async with connection.begin():
                    await sendoff.aio.send(connection, topic)
                    assert topic == "kept"
        if failures:
            raise failures.pop()

    handle, request, failures = drivers.handler(driver, store.url, apply), sendoff.testing.delivery("t"), [KeyError]
    with pytest.raises(KeyError):
        handle(*request)
    assert handle(*request) == 204
    assert [message.topic for message in sent(store.connection)] == ["kept"]


def test_around_covers_the_flush(sessions):
    order, seen = Order(), []

    @contextmanager
    def around(_):
        yield
        seen.append(order.id)

    worker = sendoff.Worker(sessions, around=around)
    worker.subscribe("s", "t", lambda session, _: session.add(order))
    with sessions() as session:
        sendoff.send(session, "t")
        worker.drain(session)
    assert seen == [1]


def test_a_scoped_session_keeps_nothing_for_the_next_message(new_store):
    store, seen = new_store("sqlite").prepare(), []
    worker = sendoff.Worker(scoped_session(sessionmaker(drivers.SqlAlchemy("sqlite", "sqlite").engine(store.url))))
    worker.subscribe("s", "t", lambda session, message: seen.append(session.info.setdefault("tenant", message.id)))
    with worker:
        for id in "ab":
            drivers.deliver_together(worker, "s", {id: None})
    assert seen == ["a", "b"]


@pytest.mark.parametrize(("is_bound", "leaks"), [(False, 0), (True, 2)])
def test_a_pool_with_a_connection_for_each_thread_does_not_reconnect(new_store, is_bound, leaks):
    options = {"poolclass": SingletonThreadPool, "connect_args": {"check_same_thread": is_bound}}
    engine = drivers.SqlAlchemy("sqlite", "sqlite").engine(new_store("sqlite").prepare().url, **options)
    found, used = run_three_attempts(sendoff.Worker(engine))
    engine.dispose()
    assert (found, len(used)) == (leaks, 1)


def test_a_scoped_session_that_the_worker_was_not_given_returns_its_connection(new_store):
    engine = drivers.SqlAlchemy("postgresql+psycopg2", "postgres").engine(new_store("postgres").prepare().url)
    worker, scoped, kept_from_collection = sendoff.Worker(engine), scoped_session(sessionmaker(engine)), []
    worker.subscribe("s", "t", lambda *_: kept_from_collection.append(scoped.connection()))
    with worker:
        assert drivers.deliver_together(worker, "s", {"a": None}) == "applied"
        eventually(lambda: engine.pool.checkedout() == 0)
    engine.dispose()


@among(*(one for one in drivers.ALL if isinstance(one, drivers.SqlAlchemy)))
@pytest.mark.parametrize("options", [AUTOCOMMIT, {"execution_options": AUTOCOMMIT}], ids=["engine", "option"])
def test_an_autocommit_engine_gives_handlers_a_transaction_and_keeps_its_mode(driver, new_store, monkeypatch, options):
    async def apply(connection, _, context):
        await shop.write(connection, context.attempt, succeeds=context.attempt > 1)
        assert driver.dialect == "sqlite" or await drivers.is_serializable(connection, shop.url, "effects")

    monkeypatch.setattr(driver, "engine", partial(driver.engine, **options))
    with ExitStack() as stack:
        shop = Shop(driver, new_store(driver.dialect).prepare(), stack)
        shop.store.query("INSERT INTO effects VALUES (0)")
        shop.subscribe("s", "t", apply, isolation=sendoff.Isolation.SERIALIZABLE)
        drivers.wait(shop.own.start())
        shop.send("t", "a")
        shop.left(0)
        drivers.wait(shop.own.stop())
        # Nothing commits these writes. The pool has at most two connections, and lends them in turn.
        for n in (3, 4):
            shop.run(shop.using(partial(shop.write, n=n)))
        assert shop.store.effects() == [0, 2, 3, 4]


def test_a_handler_commits_on_an_autocommit_connection_that_its_caller_keeps(new_store):
    store = new_store("postgres").prepare()
    with drivers.SqlAlchemy("postgresql+psycopg2", "postgres", session=False).connect(store.url, True) as connection:
        write = text("INSERT INTO effects VALUES (1)")
        connection.execute(write)
        handle = sendoff.handler("billing", sessionmaker(connection))(lambda session, _: session.execute(write))
        assert handle(*sendoff.testing.delivery("t")) == 204
        connection.execute(write)
        assert store.effects() == [1, 1, 1]


def test_alembics_offline_mode_is_pointed_to_schema():
    with pytest.raises(sendoff.InvalidInput, match=r"sendoff\.schema\(\)"):
        sendoff.migrate(create_mock_engine("sqlite://", print))


def test_a_pool_of_one_allows_a_concurrency_of_one(new_store):
    url = new_store("postgres").prepare().url
    engine = drivers.SqlAlchemy("postgresql+psycopg2", "postgres").engine(url, pool_size=1, max_overflow=0)
    worker = sendoff.Worker(sessionmaker(engine), concurrency=1)
    worker.subscribe("s", "t", lambda _, message: 1 / message.json())
    with worker:
        assert [drivers.deliver_together(worker, "s", {"a": n}) for n in (0, 1)] == ["failed", "applied"]
    engine.dispose()


def test_the_workers_check_does_not_commit_a_begin_block(new_store):
    engine = drivers.SqlAlchemy("postgresql+psycopg2", "postgres").engine(new_store("postgres").prepare().url)
    sessions, commits = sessionmaker(engine), []
    event.listen(sessions, "before_commit", commits.append)
    worker = sendoff.Worker(sessions.begin)
    worker.subscribe("s", "t", pytest.fail)
    with worker:
        assert (drivers.wait(worker._relay._pool._query("SELECT 1")), commits) == ("1", [])
    engine.dispose()


def test_an_engine_is_refused():
    with pytest.raises(sendoff.InvalidInput, match="not Engine"):
        sendoff.send(create_engine("sqlite://"), "t")


def test_a_session_with_binds_needs_a_single_database(sessions):
    engine = sessions.kw["bind"]
    with Session(binds={Base: engine}) as session:
        sendoff.send(session, "rolled back")
        session.rollback()
        sendoff.send(session, "committed")
        session.commit()
    with Session(binds={Base: create_engine("sqlite://"), Order: engine}) as session:
        with pytest.raises(sendoff.InvalidInput, match="bind_arguments"):
            sendoff.send(session, "t")
        connection = session.connection(bind_arguments={"mapper": Order})
        assert [message.topic for message in sent(connection)] == ["committed"]


def test_the_documented_sqlite_setting_keeps_a_savepoint_in_its_transaction(sessions):
    event.listen(sessions.kw["bind"], "begin", lambda connection: connection.exec_driver_sql("BEGIN IMMEDIATE"))
    with sessions() as session:
        with session.begin_nested():
            sendoff.send(session, "t")
        session.rollback()
        assert sent(session) == []


if drivers.SQLALCHEMY_1:

    @pytest.mark.parametrize("scheme", ["postgresql", "mysql", "sqlite"])
    def test_what_commits_each_statement_needs_begin(new_store, scheme):
        store = new_store(scheme.replace("postgresql", "postgres"))
        engine = drivers.SqlAlchemy(scheme, store.dialect).engine(store.url)
        with engine.connect() as connection, Session(engine, autocommit=True) as session:
            sendoff.migrate(connection)
            for given in (connection, session):
                with pytest.raises(sendoff.NotInTransaction):
                    sendoff.send(given, "lost")
                with given.begin():
                    sendoff.send(given, "kept")
        engine.dispose()
        assert [message.topic for message in sent(store.connection)] == ["kept", "kept"]
