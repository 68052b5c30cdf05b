"""`Worker.drain` beside the started worker."""

import gc
import threading
import weakref
from datetime import timedelta

import applications
import drivers
import pytest
from drivers import resolve, wait
from processes import eventually

import sendoff

HOUR = timedelta(hours=1)


def on(listed):
    return pytest.mark.parametrize("driver", listed, ids=lambda driver: driver.name)


def drain(shop, **options):
    return shop.run(shop.using(lambda connection: resolve(shop.own.drain(connection, **options))))


def reaches(shop, id, state):
    eventually(lambda: sendoff.message_status(shop.store.connection, id).state == state)


class Declined(Exception):
    def __init__(self, *, code):
        super().__init__("declined")
        self.code = code


@on(applications.DRIVERS if drivers.FULL else drivers.PLAIN[2:])
def test_it_waits_for_the_worker_and_raises_its_errors(driver, shop):
    taken = threading.Event()

    async def bill(db, message, _):
        taken.set()
        if message.id in ("1", "late"):
            await shop.until(lambda: shop.own._relay.progress._waiters)
        if not message.id.isdigit():
            raise Declined(code=message.id)
        await shop.write(db, message.id)

    shop.subscribe("billing", "t", bill, attempts_max=1)
    shop.send("t", 2, delay=HOUR)
    shop.send("t", 1)
    wait(shop.own.start())
    eventually(taken.is_set)
    assert (drain(shop), shop.store.effects()) == (1, [1])
    assert (drain(shop, advance=HOUR), shop.store.effects()) == (1, [1, 2])

    for id in ("early", "late"):
        shop.send("t", id)
        if id == "early":
            reaches(shop, id, "quarantined")
        with pytest.raises(Declined) as raised:
            drain(shop)
        assert raised.value.code == id
    assert drain(shop) == 0

    connection = wait(driver.connect(shop.url))
    with pytest.raises(Declined), driver.transaction(connection):
        driver.api.send(connection, "t", id=3)
        assert wait(shop.own.drain(connection)) == 1
        raise Declined(code="roll back")
    wait(getattr(connection, "ensure_closed", connection.close)())
    assert shop.store.effects() == [1, 2]


@drivers.slow
@on(drivers.PLAIN[:2])
def test_an_open_transaction_repeats_nothing_and_blocks_nothing(driver, shop):
    calls = []
    shop.own.subscribe("email", "t", lambda _, message: calls.append(message.id), transaction=False)
    shop.send("t", "before")

    with driver.connect(shop.url) as connection:
        driver.execute(connection, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        assert sendoff.testing.sent(connection)
        shop.own.start()
        sendoff.send(connection, "t", id="inside")
        assert shop.own.drain(connection) == 2

        shop.send("t", "after")
        reaches(shop, "after", "handled")
    assert calls == ["before", "inside", "after"]


@drivers.slow
@on(drivers.PLAIN[2:])
def test_it_says_when_the_worker_cannot_finish(shop, monkeypatch):
    monkeypatch.setattr("sendoff._worker.drain._WAIT_SECONDS_MAX", 0.2)
    shop.own.subscribe("email", "t", lambda _, __, context: context.cancelled.wait(), transaction=False)
    shop.own.start()
    shop.send("t", 1)
    reaches(shop, 1, "running")

    with pytest.raises(sendoff.SendoffError, match="has not handled"):
        drain(shop)

    shop.store.query("BEGIN IMMEDIATE")
    with pytest.raises(sendoff.SendoffError, match="commit before drain"):
        shop.own.drain(shop.store.connection)
    shop.store.query("ROLLBACK")


@drivers.slow
@on(drivers.PLAIN[2:])
def test_it_outlasts_a_restart_of_the_relay_and_the_option_wait(shop):
    shop.subscribe("index", "t", lambda db, *_: shop.write(db, 1), latest=True, wait=timedelta(seconds=1))
    shop.own.start()
    shop.own._relay._child.end()
    shop.send("t", 1, 2, key="k")
    assert (drain(shop), shop.store.effects()) == (1, [1])


@drivers.slow
@on(drivers.PLAIN[2:])
def test_it_does_not_wait_for_a_message_behind_a_retry(shop):
    shop.own.subscribe("index", "*", lambda *_: 1 / 0, latest=True, wait=timedelta(seconds=0.1), backoff_first=HOUR)
    shop.own.start()
    shop.send("t", 1, key="k")
    shop.send("u", 2, key="k")

    with pytest.raises(ZeroDivisionError):
        drain(shop)
    assert drain(shop) == 0


@drivers.slow
@on(drivers.PLAIN[2:])
def test_a_kept_error_holds_no_variables_and_a_reset_drops_it(shop):
    alive = weakref.WeakSet()

    @shop.own.subscribe("billing", "t")
    def bill(*_):
        alive.add(variable := threading.Event())
        raise sendoff.Reject(type(variable).__name__)

    # pytest's captured log would keep the traceback.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sendoff._log._logger, "disabled", True)
        shop.own.start()
        shop.send("t", 1)
        reaches(shop, 1, "quarantined")
    eventually(lambda: gc.collect() >= 0 and not alive)

    sendoff.testing.reset(shop.store.connection)
    assert drain(shop) == 0
