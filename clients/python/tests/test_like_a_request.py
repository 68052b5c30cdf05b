"""One function has the same effects in a SQLAlchemy request and in a handler."""

from datetime import timedelta

import drivers
from drivers import wait
from sqlalchemy import Column, Integer, event
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session, declarative_base, sessionmaker
from sqlalchemy.pool import NullPool
from test_worker import among

import sendoff
from sendoff.testing import sent

pytestmark = among(*(driver for driver in drivers.ALL if getattr(driver, "session", False)))


class Effect(declarative_base()):
    __tablename__ = "effects"
    n = Column(Integer, primary_key=True, autoincrement=False)


def adds(session, n):
    effect = Effect(n=n)
    effect.mail = f"mail {n}"
    session.add(effect)
    return effect


def commits(session, n):
    effect = adds(session, n)
    session.commit()
    return effect


def reads_its_commit(session, n):
    commits(session, n)
    assert session.query(Effect).filter_by(n=n).count() == 1


def deletes_behind_the_orm(session, n):
    assert session.get(Effect, n - 1) is None
    effect = session.info["kept"] = Effect(n=n)
    session.add(effect)
    session.flush()
    session.execute(Effect.__table__.delete())


def fails(session, n):
    adds(session, n)
    sendoff.send(session, "lost")
    raise KeyError


def routing_sessions(driver, url, calls):
    engines = [driver.engine(url, poolclass=NullPool) for _ in range(2)]
    writer, reader = (getattr(engine, "sync_engine", engine) for engine in engines)

    class Routing(Session):
        def get_bind(self, mapper=None, clause=None, **_):
            return writer if self._flushing or getattr(clause, "is_dml", False) else reader

    @event.listens_for(reader, "before_cursor_execute")
    def refuse(_connection, _cursor, statement, *_):
        assert "sendoff" not in statement

    @event.listens_for(Routing, "before_commit")
    def send_events(session):
        if not session.in_nested_transaction():
            calls.append("before_commit")
            for effect in session.new:
                sendoff.send(session, f"created.{effect.n}", delay=timedelta(hours=1))

    @event.listens_for(Routing, "after_commit")
    def send_mails(session):
        calls.extend(f"{vars(effect).pop('mail')} for {effect.n}" for effect in session if hasattr(effect, "mail"))

    event.listen(Routing, "after_rollback", lambda _: calls.append("after_rollback"))
    if driver.is_async:
        return sessionmaker(class_=AsyncSession, sync_session_class=Routing)
    return sessionmaker(class_=Routing)


def test_rows_messages_and_listeners_are_those_of_a_request(driver, new_store):
    store, calls = new_store(driver.dialect).prepare(), []
    sessions = routing_sessions(driver, store.url, calls)

    def call(session, function, *arguments):
        return session.run_sync(function, *arguments) if driver.is_async else function(session, *arguments)

    def request(session, function, n):
        with session:
            try:
                function(session, n)
                session.commit()
            except KeyError:
                session.rollback()

    def take_effects():
        found = store.effects(), [message.topic for message in sent(store.connection)], sorted(calls)
        for table in ("effects", store.table("outbox"), store.table("inbox")):
            store.query(f"DELETE FROM {table}")
        calls.clear()
        return found

    functions = {
        function.__name__: function for function in (adds, commits, reads_its_commit, deletes_behind_the_orm, fails)
    }
    worker = driver.module.Worker(sessions, store=store.url)
    worker.subscribe("s", "t", lambda db, message: call(db, functions[message.json()], int(message.id)), batch_max=2)
    wait(worker.start())
    try:
        assert calls == []
        for name, function in functions.items():
            for numbers in ([1], [1, 2]):
                # A failure ends the batch.
                for n in numbers[:1] if function is fails else numbers:
                    wait(call(sessions(), request, function, n))
                expected = take_effects()

                outcome = drivers.deliver_together(worker, "s", {str(n): name for n in numbers})
                assert (outcome, take_effects()) == ("failed" if function is fails else "applied", expected), name
    finally:
        wait(worker.stop())
