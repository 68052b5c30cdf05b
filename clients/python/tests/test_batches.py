"""Batches, and acknowledging by hand in a handler."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from datetime import timedelta
from itertools import repeat

import drivers
import pytest
from applications import DRIVERS
from drivers import resolve, wait
from processes import eventually
from test_calls import each_driver, each_kind

import sendoff
from sendoff import barrier
from sendoff.testing import sent

DATABASES = {one.dialect: one for one in reversed(DRIVERS) if not one.is_async}
each_database = pytest.mark.parametrize("driver", DATABASES.values(), ids=list(DATABASES))


def commit(shop, call, *arguments, **options):
    shop.store.query("BEGIN")
    try:
        return call(shop.store.connection, *arguments, **options)
    finally:
        shop.store.query("COMMIT")


def rows(*ids, **options):
    return [{"topic": "row", "id": id, **options} for id in ids]


@each_driver
@pytest.mark.parametrize("drains", [False, True], ids=["worker", "drain"])
def test_a_batch_grows_nests_and_finishes_with_its_failures(shop, drains):
    api, done = shop.driver.module, []

    async def row(db, message, context):
        await shop.write(db, n := int(message.id))
        context.set_result({"n": n, "text": "it's é"})
        if n == 1:
            await resolve(api.barrier.add(db, context.batch, rows(2)))
        elif n == 2:
            await resolve(api.barrier.fan_out(db, "child", rows(3), parent=context.batch))
        elif n == 3:
            assert await resolve(api.cancel(db, 5))
        else:
            raise sendoff.Reject("never")

    async def call(_, __, context):
        context.set_result(7)

    async def finish(db, _, __):
        done.append([(one.member, one.error, one.result) for one in await resolve(api.barrier.results(db, "b"))])

    shop.subscribe("rows", "row", row)
    shop.subscribe("calls", "call", call, transaction=False)
    shop.subscribe("report", "done", finish)
    commit(shop, barrier.fan_out, "cancelled", rows(9))
    commit(shop, barrier.cancel, "cancelled")
    members = [*rows(4, 1, key="k"), *rows(5, delay=timedelta(hours=1)), *rows(6, topic="call")]
    commit(shop, barrier.fan_out, "b", members, continue_with="done")
    if drains:
        shop.run(shop.using(lambda connection: resolve(shop.own.drain(connection))))
    else:
        wait(shop.own.start())
        shop.left(1)
    assert eventually(lambda: done) == [
        [
            ("1", None, {"n": 1, "text": "it's é"}),
            ("2", None, {"n": 2, "text": "it's é"}),
            ("4", "permanent: Reject: never", None),
            ("5", "cancelled", None),
            ("6", None, 7),
            ("child", None, {"reason": "all", "failed": 0, "missing": 0}),
        ]
    ]
    assert shop.store.effects() == [1, 2, 3]
    assert not shop.store.query(f"SELECT 1 FROM {shop.store.table('barrier_result')}")


@each_database
def test_a_long_list_is_whole_and_a_bad_one_writes_nothing(shop):
    for size in (1000, 1001):
        commit(shop, barrier.fan_out, size, repeat({"topic": "row"}, size), at_least=size)
        with pytest.raises(sendoff.BarrierRefused):
            commit(shop, barrier.fan_out, size, rows(1))
        shop.store.run("worker", "--run-tasks")
        status = barrier.status(shop.store.connection, size)
        assert (status.total, status.sealed) == (size, True)
    for id, messages, code in [
        (1000, rows(1), "conflict"),
        ("b", rows(1, 1), "duplicate_name"),
        ("b", [*rows(1), {}], "invalid"),
        ("b", repeat({"topic": "row"}), "too_large"),
    ]:
        with pytest.raises(sendoff.SendoffError) as refused:
            commit(shop, barrier.fan_out, id, messages)
        assert refused.value.code == code
    assert (len(sent(shop.store.connection)), barrier.status(shop.store.connection, "b")) == (2001, None)


@pytest.mark.parametrize("driver", [DATABASES["postgres"]])
def test_a_refused_child_writes_nothing(shop):
    commit(shop, barrier.create, "parent", [], sealed=False)
    commit(shop, barrier.fan_out, "b", rows(1))
    for id, parent, code in [("b", "parent", "conflict"), ("orphan", "unknown", "not_found")]:
        with pytest.raises(sendoff.BarrierRefused) as refused:
            commit(shop, barrier.fan_out, id, rows(1), parent=parent)
        assert refused.value.code == code
    assert shop.store.query("SELECT id, total FROM sendoff.barrier ORDER BY id") == [("b", 1), ("parent", 0)]


@each_database
def test_drain_skips_the_descendants_of_a_cancelled_batch(shop):
    for id, parent in [("a", None), ("b", "a"), ("c", "b")]:
        commit(shop, barrier.fan_out, id, rows(f"{id}1"), parent=parent)
    commit(shop, barrier.cancel, "a")
    shop.own.subscribe("rows", "row", lambda _, __: None)
    assert shop.own.drain(shop.store.connection) == 0
    assert [one.error for one in barrier.results(shop.store.connection, "c")] == ["cancelled"]


@each_driver
def test_a_late_acknowledgement_is_ignored_unless_it_is_caught(shop):
    caught = []

    async def answer(db, message, _):
        try:
            await resolve(shop.driver.module.barrier.ack(db, "b", "a"))
        except sendoff.BarrierRefused as error:
            if message.id == "1":
                raise
            caught.append(error.code)
        await shop.write(db, int(message.id))

    commit(shop, barrier.create, "b", ["a"])
    commit(shop, barrier.cancel, "b")
    shop.subscribe("answers", "answer", answer, attempts_max=1)
    shop.send("answer", 1, 2, key="k")
    wait(shop.own.start())
    shop.left(0)
    assert (shop.store.effects(), caught) == ([1, 2], ["cancelled"] * (shop.driver.dialect == "postgres"))


@pytest.mark.parametrize("driver", [DATABASES["postgres"]])
def test_a_handler_that_cannot_catch_a_late_acknowledgement_runs_once(shop):
    calls = []

    def guarded(db, _):
        calls.append("guarded")
        with nullcontext():
            barrier.ack(db, "b", "a")

    shop.own.subscribe("plain", "answer", lambda db, _: (calls.append("plain"), barrier.ack(db, "b", "a")))
    shop.own.subscribe("guarded", "answer", guarded)
    commit(shop, barrier.create, "b", ["a"])
    commit(shop, barrier.cancel, "b")
    shop.send("answer", 1)
    shop.own.drain(shop.store.connection)
    assert calls == ["plain", "guarded", "guarded"]


@each_kind
def test_waiting_for_a_siblings_acknowledgement_uses_no_attempt(shop):
    calls = []

    async def export(db, message, _):
        await resolve(shop.driver.module.barrier.ack(db, "b", "a"))
        calls.append(time.monotonic())
        await shop.until(lambda: time.monotonic() > calls[0] + 2.5)

    commit(shop, barrier.create, "b", ["a"])
    shop.subscribe("export", "part", export, attempts_max=1)
    shop.send("part", 1, 2)
    wait(shop.own.start())
    shop.left(0)
    assert len(calls) == 2


@drivers.slow
@each_database
def test_a_deadline_waits_for_answers_that_were_sent_in_time(shop):
    def answer(db, message):
        time.sleep(0.3)
        barrier.ack(db, "b", message.id)

    shop.own.subscribe("answers", "answer", answer)
    shop.send("answer", *range(5), key="k")
    commit(shop, barrier.create, "b", range(6), deadline=timedelta(seconds=1), on_deadline="continue")
    shop.own.start()
    shop.left(0)
    status = barrier.status(shop.store.connection, "b")
    assert (status.reason, status.missing) == ("deadline", 1)


@each_driver
def test_a_repeated_id_writes_nothing_unless_it_is_left_out(shop):
    api = shop.driver.module.barrier

    async def row(db, message, context):
        await resolve(api.add_once(db, context.batch, rows(1, 2, 3)))
        if shop.driver.dialect != "postgres":
            with pytest.raises(Exception, match="(?i)duplicate|unique"):
                await resolve(api.add(db, context.batch, rows(4, 1)))
            with pytest.raises(Exception, match="(?i)duplicate|unique"):
                await resolve(api.fan_out(db, "none", rows(4, 1)))
        await shop.write(db, int(message.id))

    shop.subscribe("rows", "row", row)
    commit(shop, barrier.fan_out, "b", rows(1, 2), answered_by="row.>")
    shop.run(shop.using(lambda connection: resolve(shop.own.drain(connection))))
    assert (shop.store.effects(), barrier.status(shop.store.connection, "b").reason) == ([1, 2, 3], "all")
    [(topics,)] = shop.store.query(f"SELECT answered_by FROM {shop.store.table('barrier')}")
    assert json.loads(topics) == ["row.>"]


@each_database
def test_drain_runs_a_forwarded_message_of_a_batch_that_is_cancelled_after_its_end(shop):
    seen = []

    def row(db, message, context):
        seen.append((message.id, context.batch))
        if message.id == "1":
            sendoff.send(db, "row", id="copy", headers=message.headers, delay=timedelta(hours=1))

    shop.own.subscribe("rows", "row", row)
    shop.own.subscribe("report", "done", lambda db, _: barrier.cancel(db, "b"))
    members = [*rows(1), *rows(2, delay=timedelta(hours=1))]
    commit(shop, barrier.fan_out, "b", members, at_least=1, continue_with="done")
    shop.own.drain(shop.store.connection, advance=timedelta(hours=2))
    assert seen == [("1", "b"), ("copy", None)]
    late = [result.late for result in barrier.results(shop.store.connection, "b")]
    assert late == [None, barrier.Result("2", "failed", "cancelled", None)]


@each_database
def test_add_once_sorts_its_ids_but_keeps_the_order_of_a_key(shop):
    commit(shop, barrier.fan_out, "b", [], sealed=False)
    added = commit(shop, barrier.add_once, "b", [*rows(4, 3, key="k"), *rows(2, 1, 2)])
    assert added == ["4", "3", "2", "1"]
    assert [message.id for message in sent(shop.store.connection) if message.topic == "row"] == ["1", "2", "4", "3"]


@each_database
def test_concurrent_calls_of_add_once_add_each_id_once(shop):
    commit(shop, barrier.fan_out, "b", [], sealed=False)
    ids = sorted(map(str, range(50)))

    def add(ids):
        with closing(drivers.plain_connection(shop.store.url)) as connection, closing(connection.cursor()) as cursor:
            cursor.execute("BEGIN IMMEDIATE" if shop.driver.dialect == "sqlite" else "BEGIN")
            added = barrier.add_once(connection, "b", rows(*ids))
            cursor.execute("COMMIT")
            return added

    with ThreadPoolExecutor() as threads:
        forwards, backwards = threads.map(add, [ids, ids[::-1]])
    assert sorted(forwards + backwards) == ids


@each_kind
def test_an_abort_signals_handlers_and_leaves_their_transactions_open(shop):
    started = []

    async def row(db, message, context):
        started.append(message.id)
        await shop.until(context.cancelled.is_set)
        await shop.write(db, int(message.id), succeeds=message.id == "1")

    shop.subscribe("rows", "row", row, attempts_max=1)
    commit(shop, barrier.fan_out, "b", [*rows(1, 3, key="k"), *rows(2)])
    wait(shop.own.start())
    eventually(lambda: len(started) == 2)
    commit(shop, barrier.cancel, "b", abort=True)
    shop.left(0)
    assert (sorted(started), shop.store.effects()) == (["1", "2"], [1])


@each_database
def test_only_the_continuation_carries_a_batchs_headers(shop):
    seen = {}

    async def note(_, message, __):
        seen[message.topic] = message.headers.get("tenant"), message.headers.get("sendoff-barrier")

    shop.subscribe("all", ["row", "done", "empty"], note)
    headers = {"tenant": "café 注文", "sendoff-barrier": "another"}
    commit(shop, barrier.fan_out, "b", rows(1), continue_with="done", headers=headers)
    commit(shop, barrier.create, "e", [], continue_with="empty", headers=headers)

    wait(shop.own.start())
    eventually(lambda: len(seen) == 3)
    assert seen == {"row": (None, None), "done": ("café 注文", "b"), "empty": ("café 注文", "e")}


@pytest.mark.parametrize("driver", [DATABASES["sqlite"]], ids=["sqlite"])
def test_a_continuations_headers_are_checked_before_the_command(connection):
    for headers in ("a", {"a": 1}, {"a b": "c"}, {"a": "b\n"}, {"Sendoff-Batch": "b"}, {"a": "x" * 65536}):
        with pytest.raises(sendoff.InvalidInput):
            barrier.create(connection, "b", [], headers=headers)

    barrier.create(connection, "full", [], headers={"a": "x" * 65535})
    barrier.create(connection, "none", [], headers={})
    commands = connection.execute("SELECT body FROM sendoff_outbox ORDER BY seq").fetchall()
    assert ["headers" in json.loads(body) for (body,) in commands] == [True, False]
