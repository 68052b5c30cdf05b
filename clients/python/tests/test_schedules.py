"""Schedules, `latest` and `continue_after_give_up`, in a worker and in a drain."""

import asyncio
import threading
import time
from contextlib import nullcontext, suppress
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import drivers
import pytest
from applications import DRIVERS
from drivers import add_effect, resolve, subscribe, wait
from processes import eventually

import sendoff
from sendoff import Tick
from sendoff._drivers import run
from sendoff.testing import sent

SECOND = timedelta(seconds=1)
MONDAY = datetime(2027, 1, 4, 2, tzinfo=UTC)
FRIDAY = MONDAY - timedelta(days=3)
WEEKDAYS = {"cron": "0 3 * * MON-FRI", "zone": ZoneInfo("Europe/Oslo")}
# One of each database, and of each kind of worker.
NAMES = ["sqlite3", "pymysql", "asyncpg", "django-postgres"] if drivers.FULL else ["sqlite3"]

on_sqlite = pytest.mark.parametrize("driver", [drivers.PLAIN[2]], ids=["sqlite3"])
on_each_kind = pytest.mark.parametrize(
    "driver", [one for one in DRIVERS if one.name in NAMES], ids=lambda one: one.name
)


@pytest.fixture
def worker(driver, store):
    return driver.module.Worker(pytest.fail, store=store.url)


def test_run_tick_runs_one_tick_and_what_it_sent(driver, connect, store, worker):
    connection, ticks = connect(autocommit=True), []

    async def report(connection, tick):
        ticks.append(tick)
        await resolve(driver.module.send(connection, "reports"))

    worker.schedule("report", report if driver.is_async else lambda *given: run(report(*given)), **WEEKDAYS)
    subscribe(worker, "mail", ">", lambda connection, _: add_effect(driver, connection, 1))
    assert wait(worker.drain(connection, advance=timedelta(days=7))) == 0
    assert wait(worker.run_tick("report", connection, at=MONDAY.astimezone(WEEKDAYS["zone"]))) == 2
    assert wait(worker.run_tick("report", connection, at=MONDAY, since=MONDAY - SECOND)) == 2
    assert (ticks, store.effects()) == ([Tick(MONDAY, FRIDAY), Tick(MONDAY, MONDAY - SECOND)], [1, 1])


@on_sqlite
def test_a_failed_tick_rolls_back_and_is_given_up(connection, store, worker, spans):
    seen = []
    worker.around = lambda context: nullcontext(seen.append((context.message.key, context.reason)))

    @worker.schedule("report", every=SECOND, attempts_max=2, on_give_up=lambda _, tick: seen.append(tick))
    def report(connection, tick):
        connection.execute("INSERT INTO effects VALUES (1)")
        raise KeyError

    with pytest.raises(KeyError):
        worker.run_tick("report", connection, at=MONDAY, attempt=2)
    assert seen == [("report", None), ("report", "attempts"), Tick(MONDAY, MONDAY - SECOND)]
    assert (store.effects(), len(spans())) == ([], 2)


@drivers.slow
@on_sqlite
def test_a_tick_with_flask(store):
    from flask import Flask
    from flask_sqlalchemy import SQLAlchemy

    from sendoff.flask import Worker

    app = Flask("shop")
    app.config["SQLALCHEMY_DATABASE_URI"] = store.url.replace(":", ":///", 1)
    db = SQLAlchemy(app)
    worker = Worker(app, db)
    worker.schedule(
        "poll", lambda *_: sendoff.send_in_own_transaction(db.session, "t"), every=SECOND, transaction=False
    )
    assert worker.run_tick("poll", at=MONDAY) == len(sent(store.connection)) == 1


@on_each_kind
def test_a_worker_ticks_coalesces_and_continues(shop):
    ticks, calls = [], []

    async def poll(_, tick, context):
        await shop.complete(context, 1)
        ticks.append(tick)

    async def note(_, message, context):
        calls.append(context.subscriber + message.id)
        if message.id == "1":
            raise sendoff.Reject("no address")

    shop.own.schedule("poll", shop.handler(poll), every=SECOND, transaction=False)
    shop.subscribe("search", "t", note, latest=True)
    shop.subscribe("held", "t", note, latest=True, wait=timedelta(minutes=10))
    shop.subscribe("mail", "t", note, continue_after_give_up=True)
    shop.send("t", 1, 2, 3, key="k")
    wait(shop.own.start())
    eventually(lambda: len(ticks) >= 2 and len(calls) >= 4)
    wait(shop.own.stop())
    assert sorted(calls) == ["mail1", "mail2", "mail3", "search3"]
    assert [tick.since for tick in ticks[1:]] == [tick.at for tick in ticks[:-1]]
    assert len(shop.store.effects()) == len(ticks)


@on_sqlite
def test_a_drain_skips_only_what_is_superseded(connection, worker):
    latest, every = [], []
    worker.subscribe("search", ["a", "b"], lambda _, one: latest.append(int(one.id)), latest=True, wait=60 * SECOND)
    worker.subscribe("audit", ["a", "c"], lambda _, one: every.append(int(one.id)))
    lines = [("a", "k"), ("c", "k"), ("a", "other"), ("a", "k"), ("b", "k"), ("b", "k"), ("a", None), ("a", None)]
    with connection:
        sendoff.send_all(connection, [{"id": n, "topic": topic, "key": key} for n, (topic, key) in enumerate(lines)])
        sendoff.barrier.fan_out(connection, "batch", [{"id": 8, "topic": "b", "key": "k"}])
        sendoff.send(connection, "b", id=9, key="k")
        sendoff.send(connection, "b", id=10, key="k", delay=timedelta(days=1))
    worker.drain(connection)
    assert (latest, every) == ([2, 3, 5, 6, 7, 8, 9], [0, 1, 2, 3, 6, 7])
    assert [message.id for message in sent(connection)] == ["10"]


@on_sqlite
def test_mistakes_are_refused_by_name(connection, worker):
    worker.schedule("report", lambda *_: None, cron="0 3 * * *", zone="Europe/Olso")
    for call in (worker.start, lambda: worker.run_tick("report", connection, at=MONDAY)):
        with pytest.raises(sendoff.SendoffError, match="Europe/Olso"):
            call()
    with pytest.raises(sendoff.InvalidInput, match="no schedule named other"):
        worker.run_tick("other", connection, at=MONDAY)
    with pytest.raises(sendoff.InvalidInput, match="time zone"):
        worker.run_tick("report", connection, at=MONDAY.replace(tzinfo=None))
    with pytest.raises(sendoff.InvalidInput, match="every must be a timedelta"):
        worker.schedule("poll", every=5)

    worker.schedule("leap", lambda *_: None, cron="0 0 30 2 *")
    with pytest.raises(sendoff.SendoffError, match="never comes"):
        worker.run_tick("leap", connection, at=MONDAY)


@on_sqlite
def test_the_relay_gets_a_subscribers_broker(worker):
    worker.subscribe("billing", "orders", lambda *_: None, broker="stdout:")

    with pytest.raises(sendoff.SendoffError, match="the broker of subscriber"):
        worker.start()


@on_each_kind
def test_period_max_works_off_an_outage_in_steps(shop):
    periods = []
    step = timedelta(hours=2)
    shop.own.schedule("report", lambda _, tick: periods.append(tick.at - tick.since), cron="@hourly", period_max=step)
    wait(shop.own.start())
    wait(shop.own.stop())

    outage_us = 3 * step // timedelta(microseconds=1)
    earlier = ", ".join(f"{column} = {column} - {outage_us}" for column in ("next_at", "last_at", "since"))
    shop.store.query(f"UPDATE {shop.store.table('outbox_schedule')} SET {earlier}")
    wait(shop.own.start())
    eventually(lambda: periods.count(step) >= 3)
    assert max(periods) == step


@drivers.slow
@on_each_kind
def test_a_hung_tick_is_rolled_back_and_holds_only_its_schedule(shop):
    ticks = []
    released = threading.Event()
    shop.stack.callback(released.set)

    async def export(connection, tick, _):
        await shop.write(connection, 3 if released.is_set() else 1)
        ticks.append(tick)
        while not released.is_set():
            with suppress(asyncio.CancelledError):
                await shop.until(released.is_set)

    shop.own.concurrency = 1
    shop.own.schedule("export", shop.handler(export), every=SECOND, timeout=2 * SECOND)
    shop.subscribe("other", "t", lambda connection, *_: shop.write(connection, 2))
    wait(shop.own.start())
    eventually(lambda: ticks)
    shop.send("t", 1)
    eventually(shop.store.effects)
    # Further ticks become due.
    time.sleep(3)
    assert (len(ticks), shop.store.effects()) == (1, [2])

    released.set()
    eventually(lambda: 3 in shop.store.effects())
    assert (ticks[1].since, set(shop.store.effects())) == (ticks[0].since, {2, 3})
