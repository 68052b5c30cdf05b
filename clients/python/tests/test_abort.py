"""Cancelling messages that are due or running, and the expiry of quarantined ones."""

import logging
from datetime import timedelta

import drivers
import pytest
from applications import DRIVERS
from drivers import wait
from processes import eventually
from test_batches import each_database
from test_calls import each_driver, each_kind
from test_details import HOUR, ended, on_sqlite

import sendoff


@pytest.fixture
def abort(shop, connect):
    connection = connect(url=shop.store.url)

    def call(id):
        with shop.driver.transaction(connection):
            return shop.driver.api.cancel(connection, id, abort=True)

    return call


@each_driver
def test_an_abort_skips_a_message_that_is_not_running(shop, abort):
    calls = []

    async def export(_, message, __):
        calls.append(message.id)
        if message.id == "quarantined":
            raise sendoff.Reject("never")
        assert message.id != "retrying"

    shop.subscribe("export", "t", export, backoff_first=HOUR, backoff_max=HOUR)
    shop.send("t", "in the outbox", "retrying", "waiting", "last", key="k")
    shop.send("t", "quarantined")
    shop.send("t", "delayed", key="é", delay=HOUR)
    assert abort("in the outbox")

    wait(shop.own.start())
    retrying = ended(shop.store, "retrying", "retrying")
    assert retrying.retry_at > retrying.started_at
    ended(shop.store, "quarantined", "quarantined")

    for id in ("waiting", "retrying", "quarantined", "delayed"):
        assert abort(id)
    for id in ("in the outbox", "waiting", "retrying", "quarantined", "delayed"):
        details = ended(shop.store, id, "skipped")
        assert details.sent_at <= details.cancelled_at
    assert (details.topic, details.key) == ("t", "é")

    assert ended(shop.store, "last").cancelled_at is None
    assert (abort("last"), abort("unknown")) == (False, False)
    assert sorted(calls) == ["last", "quarantined", "retrying"]


@each_database
def test_an_abort_needs_its_argument_and_its_commit(shop, connect):
    shop.send("t", "due")
    connection = connect(url=shop.store.url)

    assert not sendoff.cancel(connection, "due")
    assert sendoff.cancel(connection, "due", abort=True)
    connection.rollback()
    assert sendoff.message_details(shop.store.connection, "due").cancelled_at is None

    with pytest.raises(sendoff.NotInTransaction):
        sendoff.cancel(shop.store.connection, "due", abort=True)
    with pytest.raises(sendoff.InvalidInput):
        sendoff.cancel(connection, "due", abort="no")


@pytest.mark.parametrize(
    "driver", {(one.dialect, one.is_async): one for one in reversed(DRIVERS)}.values(), ids=lambda driver: driver.name
)
def test_a_running_handler_gets_the_signal_and_still_commits(shop, abort, caplog):
    started = []
    # On SQLite, the abort would wait for a handler's transaction.
    in_transaction = shop.driver.dialect != "sqlite"

    async def export(db, message, context):
        started.append(message.id)
        await shop.until(context.cancelled.is_set)
        context.set_result("done")
        write, target = (shop.write, db) if in_transaction else (shop.complete, context)
        await write(target, int(message.id), succeeds=message.id == "1")

    shop.subscribe("export", "t", export, transaction=in_transaction)
    shop.send("t", 1, 2)
    wait(shop.own.start())
    eventually(lambda: len(started) == 2)
    assert abort(1) and abort(2)

    succeeded, failed = ended(shop.store, 1), ended(shop.store, 2, "skipped")
    assert (succeeded.result, failed.result, shop.store.effects(), len(started)) == ("done", None, [1], 2)
    assert succeeded.started_at <= succeeded.cancelled_at <= succeeded.ended_at
    assert [record.message for record in caplog.records if record.levelno >= logging.ERROR] == []


@each_kind
def test_only_the_aborted_message_of_a_shared_transaction_gets_the_signal(shop, abort):
    transactions, signals, waiting = {}, {}, []

    async def export(db, message, context):
        [(transaction,)] = await (await sendoff._drivers.database(db)).query("SELECT txid_current()")
        is_second = list(transactions.values()).count(transaction) == 1
        transactions[message.id] = transaction
        if is_second and not waiting:
            waiting.append(message.id)
            await shop.until(context.cancelled.is_set)
        signals[message.id] = context.cancelled
        context.set_result(message.id)

    shop.subscribe("export", "t", export, batch_max=10, concurrency=1)
    wait(shop.own.start())

    # Which messages share a transaction depends on timing.
    ids = []
    while not waiting and len(ids) < 1000:
        ids.extend([str(len(ids) + n) for n in range(10)])
        shop.send("t", *ids[-10:])
        eventually(lambda: waiting or len(signals) == len(ids))
    [aborted] = waiting
    assert abort(aborted)

    assert [ended(shop.store, id).result for id in ids] == ids
    assert [id for id, signal in signals.items() if signal.is_set()] == [aborted]


@on_sqlite
def test_a_drain_skips_a_message_that_an_earlier_handler_has_aborted(new_store, connect):
    connection, calls = connect(url=new_store("sqlite").prepare().url), []

    def export(db, message):
        calls.append(message.id)
        assert sendoff.cancel(db, 2, abort=True)

    worker = sendoff.Worker(pytest.fail)
    worker.subscribe("export", "t", export)
    sendoff.send_all(connection, [{"topic": "t", "id": id} for id in (1, 2)])
    worker.drain(connection)
    assert (calls, sendoff.message_status(connection, 2).state) == (["1"], "skipped")

    sendoff.testing.reset(connection)
    assert connection.execute("SELECT * FROM sendoff_outbox_abort").fetchall() == []


@pytest.mark.parametrize("driver", drivers.PLAIN[: 3 if drivers.FULL else 1], ids=lambda driver: driver.name)
def test_a_quarantined_message_expires_and_frees_its_key(shop):
    async def export(_, message, __):
        if message.id == "bad":
            raise sendoff.Reject("never")

    shop.subscribe("export", "t", export, discard_after=timedelta(seconds=1))
    shop.send("t", "bad", "next", key="k")
    wait(shop.own.start())

    assert ended(shop.store, "bad", "discarded").error == "Reject: never"
    ended(shop.store, "next")


@on_sqlite
def test_discard_after_needs_a_second(shop):
    shop.own.schedule("report", pytest.fail, every=HOUR, discard_after=timedelta(milliseconds=999))
    with pytest.raises(sendoff.SendoffError, match="discard_after"):
        shop.own.start()
