"""Handlers without a transaction, retries in code, giving up and tracing."""

import asyncio
import functools
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from pathlib import Path

import drivers
import pytest
from applications import DRIVERS
from drivers import resolve, wait
from opentelemetry import trace
from processes import eventually

import sendoff

QUICK = {"transaction": False, "backoff_first": timedelta(milliseconds=1)}
each_driver = pytest.mark.parametrize("driver", DRIVERS, ids=lambda driver: driver.name)
KINDS = list({one.is_async: one for one in reversed(DRIVERS) if one.dialect == "postgres"}.values())
each_kind = pytest.mark.parametrize("driver", KINDS, ids=lambda driver: driver.name)


@each_driver
def test_20_calls_run_at_once_and_end_with_a_commit_or_by_giving_up(shop):
    answered, calls, told = threading.Event(), [], []

    async def mail(_, message, context):
        calls.append((n := int(message.id), context.attempt, context.is_last_attempt))
        await shop.until(answered.is_set)
        if n == 1:
            raise sendoff.RetryAfter(timedelta(0), pause=True) if calls.count((1, 1, False)) == 1 else OSError("down")
        with suppress(AssertionError):
            await shop.complete(context, n, succeeds=(n, context.attempt) != (2, 1))
        if n == 3:
            await shop.complete(context, n)

    async def give_up(connection, _, context):
        told.append((context.reason, context.error, context.attempts))
        await shop.write(connection, 1, succeeds=len(told) > 1)

    shop.subscribe("email", "placed", mail, **QUICK, concurrency=20, attempts_max=2, on_give_up=shop.handler(give_up))
    shop.subscribe("billing", "paid", lambda connection, _, __: shop.write(connection, 0))
    wait(shop.own.start())
    shop.send("placed", *range(1, 22))
    eventually(lambda: len(calls) >= 20)
    shop.send("paid", 0)
    assert (eventually(shop.store.effects), len(calls)) == ([0], 20)
    answered.set()
    eventually(lambda: told)
    shop.left(1)
    assert (shop.store.effects(), len(calls)) == (list(range(22)), 24)
    assert [call[1:] for call in calls if call[0] == 1] == [(1, False), (1, False), (2, True)]
    assert told == [("attempts", "OSError: down", 2)] * 2


@pytest.mark.parametrize(
    "driver", [one for one in DRIVERS if isinstance(one, drivers.Django)], ids=lambda one: one.name
)
def test_django_handlers_that_read_first_do_not_exhaust_the_pool(shop):
    def mail(connection, message, context):
        shop.driver.execute(connection, "SELECT 1")
        time.sleep(0.05)
        shop.run(shop.complete(context, context.attempt))

    shop.own.subscribe("email", "placed", mail, **QUICK)
    shop.send("placed", *range(30))
    shop.own.start()
    shop.left(0)
    assert shop.store.effects() == [1] * 30


@drivers.slow
@each_kind
def test_a_handler_that_ignores_its_timeout_keeps_its_key_and_is_reported(shop, caplog):
    is_reported, ended = threading.Event(), []

    async def mail(_, message, context):
        await hang(shop, is_reported)
        ended.append((message.id, context.attempt, context.cancelled.is_set()))
        if context.cancelled.is_set():
            with suppress(TimeoutError):
                await shop.complete(context, 1)

    shop.subscribe("email", "placed", mail, **QUICK, timeout=timedelta(seconds=1))
    wait(shop.own.start())
    shop.send("placed", "a", "b", key="k")
    eventually(lambda: "handler_overdue" in caplog.text)
    is_reported.set()
    shop.left(0)
    assert (ended, shop.store.effects()) == ([("a", 1, True), ("a", 2, False), ("b", 1, False)], [])


@each_kind
def test_a_hung_last_attempt_gives_up_but_keeps_its_key_and_cannot_commit(shop):
    released, calls = threading.Event(), []

    async def mail(_, message, context):
        calls.append(message.id)
        if message.id == "hangs":
            await hang(shop, released)
            calls.append("returns")
            await shop.complete(context, 1)

    give_up = shop.handler(lambda connection, _, __: shop.write(connection, 2))
    options = {"attempts_max": 1, "continue_after_give_up": True, "on_give_up": give_up}
    shop.stack.callback(released.set)
    shop.subscribe("email", "placed", mail, **QUICK, **options, timeout=timedelta(seconds=1))
    wait(shop.own.start())
    shop.send("placed", "hangs", "next", key="k")
    eventually(shop.store.effects)
    assert re.search(r'"quarantined": ?1', shop.store.run("subscribers", "--json"))
    assert "Restart that process" in shop.store.run("messages", "show", "hangs")

    released.set()
    shop.left(1)
    assert (calls, shop.store.effects()) == (["hangs", "returns", "next"], [2])


@each_kind
def test_a_call_that_hangs_after_its_commit_does_not_give_up(shop):
    released = threading.Event()

    async def mail(_, message, context):
        if message.id == "commits":
            await shop.complete(context, 1)
        await hang(shop, released)

    give_up = shop.handler(lambda connection, _, __: shop.write(connection, 2))
    shop.stack.callback(released.set)
    shop.subscribe("email", "placed", mail, **QUICK, attempts_max=1, on_give_up=give_up, timeout=timedelta(seconds=2))
    wait(shop.own.start())
    shop.send("placed", "commits")
    eventually(shop.store.effects)

    # This message times out later, so its give-up shows that the worker has decided on the first.
    shop.send("placed", "only-hangs")
    eventually(lambda: 2 in shop.store.effects())
    released.set()
    shop.left(1)
    assert shop.store.effects() == [1, 2]


@each_kind
@pytest.mark.parametrize("transaction", [True, False])
def test_hung_subscribers_stop_no_other(shop, transaction):
    released, hung = threading.Event(), []

    async def work(_):
        hung.append(True)
        await hang(shop, released)

    async def call_crm(connection, _, context):
        await (work(connection) if transaction else resolve(context.transaction(shop.adapt(work))))

    async def bill(connection, _, context):
        await (shop.write(connection, 1) if transaction else shop.complete(context, 1))

    shop.stack.callback(released.set)
    shop.own.concurrency = 2
    for name in ("contacts", "deals"):
        shop.subscribe(name, "changed", call_crm, transaction=transaction, timeout=timedelta(seconds=0.5))
    shop.subscribe("billing", "paid", bill, transaction=transaction)
    wait(shop.own.start())

    # Together, they have more hung handlers than one subscriber may have. For calls, that depends on the pool.
    for number in range(3 if shop.pool_size and not transaction else 6):
        shop.send("changed", f"customer-{number}")
        eventually(lambda count=2 * (number + 1): len(hung) >= count)
    shop.send("paid", "order")
    assert eventually(shop.store.effects) == [1]


async def hang(shop, released):
    while not released.is_set():
        with suppress(asyncio.CancelledError):
            await shop.until(released.is_set)


@drivers.slow
@each_kind
def test_hung_calls_block_neither_other_keys_nor_a_stop(shop):
    released, hung = threading.Event(), []
    shop.stack.callback(released.set)

    async def mail(_, message, __):
        hung.append(message.id)
        await hang(shop, released)

    shop.subscribe("email", "placed", mail, **QUICK, timeout=timedelta(seconds=1))
    wait(shop.own.start())
    shop.send("placed", *range(12))
    eventually(lambda: len(hung) >= 12)
    wait(shop.own.stop(timedelta(0)))
    assert sorted(map(int, hung)) == list(range(12))


@drivers.slow
@each_kind
def test_a_call_that_hangs_in_its_transaction_loses_its_turn(shop):
    released, entered = threading.Event(), threading.Event()

    async def work(_):
        entered.set()
        await hang(shop, released)

    async def mail(_, __, context):
        await resolve(context.transaction(shop.adapt(work)))

    shop.stack.callback(released.set)
    shop.own.concurrency = 1
    shop.subscribe("email", "placed", mail, **QUICK, timeout=timedelta(seconds=1))
    shop.subscribe("billing", "paid", lambda _, __, context: shop.complete(context, 1), **QUICK)
    wait(shop.own.start())
    shop.send("placed", "a")
    eventually(entered.is_set)
    shop.send("paid", "b")
    assert eventually(shop.store.effects) == [1]


@each_kind
def test_a_transaction_that_finds_no_connection_uses_an_attempt_from_the_second_time(shop):
    attempts, connect = [], shop.own._connect

    def refuse_twice():
        if len(attempts) in (1, 2):
            raise ConnectionRefusedError
        return connect()

    async def mail(_, __, context):
        attempts.append(context.attempt)
        await shop.complete(context, 1)

    shop.own._connect = refuse_twice
    shop.subscribe("email", "placed", mail, **QUICK)
    wait(shop.own.start())
    shop.send("placed", "a")
    shop.left(0)
    assert (attempts, shop.store.effects()) == ([1, 1, 2], [1])


@each_kind
def test_a_trace_and_around_reach_every_handler(shop, spans):
    seen = []

    @contextmanager
    def around(context):
        seen.append((context.subscriber, sendoff.Context.current().attempt))
        with suppress(AssertionError):
            yield

    shop.own.around = around
    shop.subscribe("billing", "placed", lambda connection, _, __: sendoff.aio.send(connection, "paid"))
    shop.subscribe("email", "paid", lambda _, __, context: shop.complete(context, 1, context.attempt > 1), **QUICK)
    wait(shop.own.start())
    with trace.get_tracer("test").start_as_current_span("request") as request:
        shop.send("placed", "a")
    shop.left(0)
    assert seen == [("billing", 1), ("email", 1), ("email", 2)]
    spans = sorted((span for span in spans() if span.kind == trace.SpanKind.CONSUMER), key=lambda span: span.start_time)
    assert [(span.name, span.status.is_ok, span.parent.span_id) for span in spans] == [
        ("process placed", True, request.context.span_id),
        ("process paid", False, spans[0].context.span_id),
        ("process paid", True, spans[0].context.span_id),
    ]


@each_kind
def test_around_transaction_surrounds_each_messages_own_transaction(shop, caplog):
    tenant = ContextVar("tenant")

    @contextmanager
    def as_tenant(context):
        n = int(context.message.id)
        assert n != 4, "no such tenant"
        tenant.set(n)
        with suppress(AssertionError):
            yield
        assert n != 3, "after the commit"

    shop.own.around_transaction = as_tenant
    shop.subscribe(
        "billing",
        "placed",
        lambda db, _, __: shop.write(db, tenant.get(), tenant.get() != 5),
        batch_max=9,
        attempts_max=1,
    )
    shop.send("placed", 0)
    shop.run(shop.using(lambda connection: resolve(shop.own.drain(connection))))

    shop.send("placed", 1, 2, 3, 4, 5)
    wait(shop.own.start())
    eventually(lambda: len(shop.store.query("SELECT 1 FROM sendoff.outbox_delivery WHERE state = 'quarantined'")) == 2)
    shop.left(2)

    assert shop.store.effects() == [0, 1, 2, 3]
    assert "batch_max of billing is ignored" in caplog.text


@each_kind
def test_drain_runs_a_chosen_attempt(shop):
    def drain(attempt):
        return shop.run(shop.using(lambda connection: resolve(shop.own.drain(connection, attempt=attempt))))

    give_up = shop.handler(lambda connection, _, context: shop.write(connection, context.attempts))
    options = {**QUICK, "attempts_max": 3, "on_give_up": give_up}
    shop.subscribe("email", "placed", lambda _, __, context: shop.complete(context, 0, context.attempt == 2), **options)
    shop.send("placed", "a")
    for attempt in (1, 3):
        with pytest.raises(AssertionError):
            drain(attempt)
    assert (drain(2), shop.store.effects()) == (1, [0, 3])


def test_a_third_parameter_of_a_released_handler_is_left_alone(new_store):
    store, seen = new_store("sqlite").prepare(), []

    def needs_mailer(connection, message, mailer):
        seen.append(mailer)

    worker = sendoff.Worker(lambda: None)
    worker.subscribe("a", "t", lambda connection, message, mailer="default": seen.append(mailer))
    worker.subscribe("b", "t", functools.partial(needs_mailer, mailer="partial"))
    worker.subscribe("c", "t", functools.wraps(needs_mailer)(lambda *given: needs_mailer(*given, "injected")))
    store.run("send", "--topic", "t", "{}")
    worker.drain(store.connection)
    assert seen == ["default", "partial", "injected"]


@pytest.mark.parametrize(
    "options",
    [
        {"concurrency": 1001},
        {"timeout": timedelta(days=1, seconds=1), "transaction": False},
        {"batch_max": 2, "transaction": False},
        {"backoff_first": timedelta(hours=2), "backoff_max": timedelta(hours=1)},
        {"backoff_max": 5},
        {"transaction": "no"},
        {"isolation": "strict"},
        {"on_give_up": 1},
        {"max_attempts": 1},
    ],
)
def test_a_bad_option_is_refused_by_name(options):
    worker = sendoff.Worker(lambda: None)
    worker.subscribe("a", "t", print, transaction=False, concurrency=1000, timeout=timedelta(days=1))
    with pytest.raises((sendoff.InvalidInput, TypeError), match=next(iter(options))):
        worker.subscribe("b", "t", print, **options)


if drivers.FULL:

    def test_psycopg2s_pool_and_sqlalchemys_url_are_taken(new_store):
        from psycopg2.pool import ThreadedConnectionPool
        from sqlalchemy.engine import make_url

        store = new_store("postgres").prepare()
        for count, url in enumerate([None, make_url(f"{store.url}?schema=shop&ssl=false")], 1):
            worker = sendoff.Worker(ThreadedConnectionPool(0, 4, store.url), store=url)
            worker.subscribe("a", "t", lambda tx, _: tx.cursor().execute("INSERT INTO effects VALUES (1)"))
            with worker:
                store.run("send", "--topic", "t", "{}")
                eventually(lambda count=count: len(store.effects()) == count)

    @pytest.mark.parametrize("dialect", ["postgres", "mysql", "sqlite"])
    def test_flasks_session_is_the_transaction_and_the_pytest_recipe_passes(new_store, dialect, caplog):
        from flask import Flask
        from flask_sqlalchemy import SQLAlchemy

        from sendoff.flask import Worker

        store, app = new_store(dialect).prepare(), Flask("shop")
        scheme = {"postgres": "postgresql+psycopg2:", "mysql": "mysql+pymysql:", "sqlite": "sqlite:///"}[dialect]
        url = app.config["SQLALCHEMY_DATABASE_URI"] = scheme + store.url.partition(":")[2]
        db = SQLAlchemy(app)

        def write(*_):
            db.session.execute(db.text("INSERT INTO effects VALUES (1)"))
            db.session.commit()
            assert sendoff.Context.current().attempt > 1

        plain = sendoff.Worker(db.session, store=store.url)
        plain.subscribe("billing", "t", write)
        with plain:
            assert "use sendoff.flask.Worker" in caplog.text
        worker = Worker(app, db)
        worker.subscribe("billing", "t", write)
        worker.subscribe("email", "t", lambda _, __, context: context.transaction(write), **QUICK)
        with worker:
            store.run("send", "--topic", "t", "{}")
            eventually(lambda: not store.query(f"SELECT 1 FROM {store.unfinished}"))
        assert store.effects() == [1, 1]
        recipe = Path(__file__).parents[1] / "example/test_flask_app.py"
        subprocess.run([sys.executable, "-m", "pytest", recipe], env=os.environ | {"DATABASE_URL": url}, check=True)
