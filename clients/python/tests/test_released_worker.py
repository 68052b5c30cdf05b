"""A program written against release 0.1.3. If it fails, fix the client: it stands for what users already have."""

from contextlib import ExitStack
from datetime import timedelta

import drivers
import pytest
from applications import DRIVERS, Application
from drivers import add_effect, resolve, wait
from processes import QUICK, eventually

import sendoff

NAMES = ["sqlite3", "psycopg2", "pymysql", "psycopg-async", "django-postgres", "sqlalchemy-session-sqlite"]


@pytest.fixture
def app(driver, store):
    with ExitStack() as stack:
        yield Application(driver, store.url, stack)


@pytest.fixture
def store(new_store, driver, monkeypatch):
    for name, value in QUICK.items():
        monkeypatch.setenv(name, value)
    return new_store(driver.dialect).prepare()


@drivers.slow
@pytest.mark.parametrize("driver", [one for one in DRIVERS if one.name in NAMES], ids=lambda driver: driver.name)
def test_a_worker(driver, store, app):
    worker, calls = app.worker(store.url), []

    async def apply(connection, message):
        calls.append(n := message.json())
        await add_effect(driver, connection, n)
        await resolve(connection.commit())
        if n == 3:
            raise sendoff.Reject("no address")
        if n == 2 and calls.count(2) == 1:
            raise KeyError

    def send(*numbers):
        store.query("BEGIN")
        sendoff.send_all(store.connection, [{"topic": "orders.placed", "key": 7, "id": n, "json": n} for n in numbers])
        assert not sendoff.send_once(store.connection, "orders.placed", id=numbers[0])
        store.query("COMMIT")

    handler = app.adapt(apply)
    options = {"attempts_max": 5, "timeout": timedelta(minutes=2), "batch_max": 1}
    worker.subscribe("billing", ["orders.>"], **options)(lambda *given: handler(*given))
    send(0)
    assert app.run(app.using(lambda given: resolve(worker.drain(given, advance=timedelta(hours=1))))) == 1
    wait(worker.start())
    try:
        assert worker.running
        send(1, 2, 3)
        eventually(lambda: store.query(f"SELECT 1 FROM {store.unfinished} WHERE quarantined_at IS NOT NULL"))
    finally:
        wait(worker.stop(timeout=timedelta(seconds=30)))
    assert (calls, store.effects()) == ([0, 1, 2, 2, 3], [0, 1, 2])
