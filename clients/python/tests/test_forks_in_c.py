"""A fork that is made in C runs none of Python's hooks."""

import sys
from pathlib import Path

import drivers
import pytest
from processes import running

PROGRAM = """
import contextlib, datetime, os, signal, sys, threading, traceback

# This stands in for such a fork. After a real one, CPython itself sometimes crashes if the child starts a thread.
os.register_at_fork = lambda **_: None

import conftest, sendoff
from sendoff._drivers import database, run

url, entered = sys.argv[1], threading.Event()

def session(connect):
    with connect() as connection:
        return run(run(database(connection)).query("SELECT pg_backend_pid()"))[0][0]

def in_child(function):
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
        return
    try:
        function()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)
"""
POOLS = {
    "psycopg": """
import psycopg_pool
pool = psycopg_pool.ConnectionPool(url, min_size=2, open=True)
pool.wait()
connect, close = pool.connection, lambda: pool.close()
""",
    "django": """
import django.db, drivers, sendoff.django
driver = drivers.Django("django-postgres", "postgres")
connection = driver.connect(url)
if django.VERSION >= (5, 1):
    connection.settings_dict["OPTIONS"] = {"pool": True}
pool = connect = lambda: contextlib.closing(django.db.connections[url])
close = getattr(connection, "close_pool", connection.close)
""",
}
if drivers.FULL:
    POOLS["sqlalchemy"] = """
import sqlalchemy
pool = sqlalchemy.create_engine(url.replace("postgres:", "postgresql+psycopg2:"))
connect, close = pool.connect, lambda: pool.dispose()
"""
    POOLS["psycopg2"] = """
import psycopg2.pool
pool = psycopg2.pool.ThreadedConnectionPool(2, 4, url)
connect, close = sendoff._worker.pools.connector(pool), lambda: pool.closeall()
"""


@pytest.fixture
def check(new_store):
    def run(text):
        store = new_store("postgres").prepare()
        store.query("SELECT sendoff.send_json('t', body => '1')")
        with running([sys.executable, "-c", PROGRAM + text, store.url], {}, cwd=Path(__file__).parent) as app:
            assert app.wait(drivers.PATIENCE_SECONDS) == 0

    return run


@pytest.mark.parametrize("pool", POOLS)
def test_a_child_neither_uses_nor_closes_the_workers_connections(check, pool):
    text = """
worker = sendoff.Worker(pool, store=url)
worker.subscribe("s", "t", lambda *_: entered.set())
with worker:
    entered.wait()

def use():
    parents = conftest.query(url, "SELECT pid FROM pg_stat_activity")
    assert (session(connect),) not in parents

in_child(use)
in_child(close)
for _ in range(4):
    session(connect)
close()
"""
    check(POOLS[pool] + text)


def test_a_child_does_not_keep_the_relay_from_stopping(check):
    text = """
import psycopg
worker = sendoff.Worker(lambda: psycopg.connect(url), store=url)
worker.subscribe("s", "t", lambda *_: (entered.set(), threading.Event().wait()))
worker.start()
entered.wait()
relay = worker._relay._child.process

if not os.fork():
    signal.pause()
worker.stop(datetime.timedelta(0))
assert relay.returncode == 0
"""
    check(text)
