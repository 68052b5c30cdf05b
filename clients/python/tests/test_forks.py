"""No connection that a worker has opened is used by a forked process."""

import sys
from pathlib import Path

import pytest
from applications import DRIVERS
from drivers import PATIENCE_SECONDS
from processes import running

import sendoff

PROGRAM = """
import asyncio, contextlib, gc, multiprocessing, os, signal, sys, threading, time
import conftest, applications, django.db, sendoff
from sendoff._drivers import database, run

[driver], url = [one for one in applications.DRIVERS if one.name == sys.argv[1]], sys.argv[2]
app, done = applications.Application(driver, url, contextlib.ExitStack()), threading.Event()
worker = app.worker(url)

async def session(connection):
    db = await database(connection)
    return (await db.query("SELECT pg_backend_pid()" if db.dialect == "postgres" else "SELECT CONNECTION_ID()"))[0]

def sessions():
    return {run(app.using(session)) for _ in range(8)}

def in_child(function):
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(function)
"""
POOLED = [one for one in DRIVERS if one.package in ("psycopg", "sqlalchemy", "django") and not one.is_async]


@pytest.fixture
def check(new_store):
    def run(name, text):
        store = new_store(next(one.dialect for one in DRIVERS if one.name == name)).prepare()
        store.query("BEGIN")
        sendoff.send(store.connection, "t")
        store.query("COMMIT")
        with running([sys.executable, "-c", PROGRAM + text, name, store.url], {}, cwd=Path(__file__).parent) as app:
            assert app.wait(PATIENCE_SECONDS) == 0
        assert sendoff.testing.sent(store.connection) == []

    return lambda name, text: run(name, text + "app.stack.close()")


@pytest.mark.parametrize("name", [one.name for one in POOLED if one.dialect != "sqlite"])
def test_a_child_opens_its_own_connections(check, name):
    text = """
worker.subscribe("s", "t", lambda *_: done.set())
with worker:
    done.wait()
    gc.freeze()
    assert not sessions() & in_child(sessions)
    assert sessions()
"""
    check(name, text)


def test_a_handlers_other_pool_is_emptied_and_an_unknown_one_is_disconnected(check):
    text = """
import psycopg2.pool, pytest
kept, other = psycopg2.connect(url), psycopg2.pool.ThreadedConnectionPool(1, 2, url)

def child():
    with pytest.raises(psycopg2.OperationalError):
        run(session(kept))
    return run(session(other.getconn()))

worker = sendoff.Worker(lambda: kept, store=url)
worker.subscribe("s", "t", lambda *_: done.set())
with worker:
    done.wait()
assert in_child(child) != run(session(other.getconn())) != run(session(kept))
"""
    check("psycopg2", text)


@pytest.mark.parametrize("name", ["django-postgres", "django-mysql"])
def test_a_django_handler_can_fork(check, name):
    text = """
@worker.subscribe("s", "t")
def apply(connection, _):
    done.set()
    django.db.connections.close_all()
    assert run(session(connection)) not in in_child(sessions)
with worker:
    done.wait()
"""
    check(name, text)


def test_a_fork_waits_for_a_handler_on_sqlite(check):
    text = """
def write():
    app.execute("INSERT INTO effects VALUES (1)")

worker.subscribe("s", "t", lambda *_: (done.set(), time.sleep(0.5)))
with worker:
    done.wait()
    in_child(write)
"""
    check("sqlite3", text)


def test_a_signal_to_a_child_does_not_reach_an_asynchronous_run(check):
    text = """
context = multiprocessing.get_context("fork")

def idle(started):
    started.set()
    while True:
        time.sleep(0.01)

@worker.subscribe("s", "t")
async def apply(connection, message):
    if message.id == "last":
        return os.kill(os.getpid(), signal.SIGTERM)
    child = context.Process(target=idle, args=[started := context.Event()])
    child.start()
    started.wait()
    child.terminate()
    child.join()
    await sendoff.aio.send(connection, "t", id="last")
asyncio.run(worker.run())
"""
    check("aiosqlite", text)
