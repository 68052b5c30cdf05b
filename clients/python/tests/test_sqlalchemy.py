"""What is particular to SQLAlchemy's ORM sessions."""

import pytest
from sqlalchemy import create_engine, event
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker

import sendoff
from sendoff.testing import sent


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


@pytest.fixture
def sessions():
    engine = create_engine("sqlite://")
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
    event.listen(sessions.kw["bind"], "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    with sessions() as session:
        with session.begin_nested():
            sendoff.send(session, "t")
        session.rollback()
        assert sent(session) == []
