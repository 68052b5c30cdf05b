"""The scope of an attempt: its arguments, context variables, spans and memory."""

import functools
import gc
import sqlite3
import threading
import weakref
from contextvars import ContextVar
from datetime import timedelta
from urllib.parse import urlsplit

import drivers
import pytest
from drivers import group, wait
from opentelemetry import baggage, context, trace
from processes import eventually
from test_calls import each_driver, each_kind
from test_worker import ASYNC, SQLITE, among

import sendoff
import sendoff.django
from sendoff._drivers import database
from sendoff._errors import verdict
from sendoff.testing import sent


@among(drivers.PLAIN[0], ASYNC)
def test_nothing_reaches_the_next_message_or_stays_in_memory(driver, new_store):
    store, tenant, seen, messages = new_store("postgres").prepare(), ContextVar("tenant", default=None), [], []

    async def apply(connection, message):
        seen.append((tenant.get(), baggage.get_baggage("user")))
        messages.append(weakref.ref(message))
        tenant.set(message)
        await drivers.add_effect(driver, connection, 1)
        assert tenant.get() is message

    worker = driver.module.Worker(lambda: driver.connect(store.url), store=store.url, concurrency=1)
    drivers.subscribe(worker, "s", "t", apply, batch_max=2)
    token = context.attach(baggage.set_baggage("user", "starter"))
    wait(worker.start())
    context.detach(token)
    try:
        for ids in ("a", "bc", "d"):
            assert drivers.deliver_together(worker, "s", dict.fromkeys(ids)) == "applied"
        assert seen == [(None, None)] * 4
        eventually(lambda: gc.collect() >= 0 and not any(message() for message in messages))
    finally:
        wait(worker.stop())


def run_three_attempts(worker):
    """Returns how many attempts found an earlier attempt's thread-local value, and the connections that they used."""
    local, leaks, used = threading.local(), [], set()

    async def apply(connection, _):
        leaks.append(hasattr(local, "tenant"))
        local.tenant = "a"
        used.add((await database(connection)).driver)

    worker.concurrency = 1
    drivers.subscribe(worker, "s", "t", apply)
    with worker:
        # The relay's probe must not overlap with a delivery, which would start a second thread.
        eventually(lambda: worker._relay._pool._pending.get("probe")).result(drivers.PATIENCE_SECONDS)
        assert [drivers.deliver_together(worker, "s", {id: None}) for id in "abc"] == ["applied"] * 3
    return sum(leaks), used


@among(SQLITE)
@pytest.mark.parametrize(("is_kept", "is_bound", "leaks"), [(False, True, 0), (True, False, 0), (True, True, 2)])
def test_a_thread_is_reused_only_for_a_kept_connection_that_is_bound_to_it(shop, is_kept, is_bound, leaks):
    path = shop.url.removeprefix("sqlite:")
    connect = functools.partial(sqlite3.connect, path, timeout=drivers.PATIENCE_SECONDS, check_same_thread=is_bound)
    found, used = run_three_attempts(sendoff.Worker(functools.cache(connect) if is_kept else connect, store=shop.url))
    assert (found, len(used)) == (leaks, 1 if is_kept else 3)


@pytest.mark.parametrize("dialect", ["postgres", "mysql", "sqlite"] if drivers.FULL else ["postgres"])
def test_djangos_persistent_connection_moves_to_each_new_thread_and_closes_at_the_stop(new_store, dialect):
    url = new_store(dialect).prepare().url
    drivers.Django("django", dialect).connect(url).settings_dict["CONN_MAX_AGE"] = None
    leaks, [used] = run_three_attempts(sendoff.django.Worker(url))
    assert leaks == 0
    eventually(lambda: not any(thread.name == "sendoff-worker" for thread in threading.enumerate()))
    with pytest.raises(used.Error):
        used.cursor().execute("SELECT 1")


@among(SQLITE)
def test_a_handler_may_name_types_that_only_a_type_checker_imports(connection):
    worker, seen = sendoff.Worker(pytest.fail), []

    def handler(db: Connection, message: Message, job: Context):  # noqa: F821
        seen.append(job.subscriber)

    worker.subscribe("plain", "t", handler)
    worker.subscribe("decorated", "t", functools.wraps(handler)(lambda *given: handler(*given)))
    sendoff.send(connection, "t")
    worker.drain(connection)
    assert sorted(seen) == ["decorated", "plain"]


@among(SQLITE)
def test_a_decorated_handler_gets_the_context_unless_its_decorator_supplies_the_argument(connection):
    worker, seen = sendoff.Worker(pytest.fail), []

    def decorated(function, *more, **options):
        return functools.wraps(function)(lambda *given: function(*given, *more, **options))

    def usual(db, message, context):
        seen.append(getattr(context, "subscriber", context))

    def unusual(db, message, job):
        usual(db, message, job)

    worker.subscribe("a", "t", decorated(usual))
    worker.subscribe("b", "t", decorated(decorated(unusual)))
    worker.subscribe("c", "t", decorated(usual, "by position"))
    worker.subscribe("d", "t", decorated(usual, context="by name"))
    sendoff.send_all(connection, [{"topic": "t"}] * 2)
    worker.drain(connection)
    assert seen == ["a", "b", "by position", "by name"] * 2


def test_the_outermost_verdict_wins_unless_a_group_has_an_ordinary_error():
    reject, retry, cycle, handling = sendoff.Reject(), sendoff.RetryAfter(timedelta(0)), KeyError(), KeyError()
    retry.__cause__, cycle.__cause__, handling.__context__ = reject, cycle, reject
    assert verdict(group(reject, group(retry))) is verdict(group(retry, reject)) is retry
    assert [verdict(error) for error in (group(reject, KeyError()), cycle, handling)] == [None] * 3


@among(SQLITE)
def test_a_handler_gets_the_body_that_was_sent(connection):
    values, bodies, seen = ["u-1", '"', "", None, 0, False, 2**70, 0.1, []], [b"", bytes(range(256))], []
    worker = sendoff.Worker(pytest.fail)
    worker.subscribe("s", "*", lambda _, message: seen.append(message.json() if message.topic == "a" else message.body))
    sendoff.send_all(connection, [{"topic": "a", "json": value} for value in values])
    sendoff.send_all(connection, [{"topic": "b", "body": body} for body in bodies])
    worker.drain(connection)
    assert repr(seen) == repr(values + bodies)


@each_kind
def test_a_timeout_and_giving_up_have_their_spans(shop, spans):
    give_up = shop.handler(lambda connection, *_: shop.write(connection, 1))
    options = {"transaction": False, "timeout": timedelta(milliseconds=200), "attempts_max": 1, "on_give_up": give_up}
    shop.subscribe("email", "t", lambda _, __, context: shop.until(context.cancelled.is_set), **options)
    wait(shop.own.start())
    shop.send("t", "a")
    eventually(lambda: spans() and spans()[-1].name == "give_up t")
    failed, given_up = (span.attributes for span in spans()[-2:])
    assert (failed["error.type"], failed["messaging.sendoff.attempt"]) == ("TimeoutError", 1)
    assert (failed["server.address"], failed["server.port"]) == ("127.0.0.1", urlsplit(shop.url).port)
    assert (given_up["messaging.sendoff.give_up.reason"], "error.type" in given_up) == ("attempts", False)


@each_driver
def test_a_send_under_a_span_has_a_child_span(driver, connection, store, spans):
    with driver.transaction(connection):
        driver.api.send(connection, "untraced")
        with trace.get_tracer("test").start_as_current_span("request") as request:
            id = driver.api.send(connection, "a")
            driver.api.send_all(connection, [{"topic": "a"}, {"topic": "b"}])
    one, mixed, _ = spans()
    assert (one.name, one.kind, one.parent) == ("send a", trace.SpanKind.PRODUCER, request.context)
    assert (one.attributes["messaging.message.id"], one.attributes.get("server.port")) == (id, urlsplit(store.url).port)
    assert (mixed.name, mixed.attributes["messaging.batch.message_count"]) == ("send", 2)
    assert f"{request.context.span_id:016x}" in sent(store.connection, "b")[0].headers["traceparent"]


@among(SQLITE)
def test_a_message_that_reschedules_itself_starts_a_new_trace(connection, spans):
    worker, traced = sendoff.Worker(pytest.fail), []

    @worker.subscribe("s", "tick")
    def apply(db, message):
        if message.id == "first":
            sendoff.send_all(db, [{"topic": "tick"}, {"topic": "later", "delay": timedelta(1)}, {"topic": "other"}])
            traced.extend(one.topic for one in sent(db) if "traceparent" in one.headers)

    sendoff.send(connection, "tick", id="first")
    worker.drain(connection)
    assert traced == ["other"]
