"""A program written against release 0.1.5. If it fails, fix the client: it stands for what users already have."""

from datetime import datetime, timedelta, timezone

import drivers
import pytest
from processes import eventually

import sendoff

SECOND = timedelta(seconds=1)


@drivers.slow
@pytest.mark.parametrize("driver", drivers.PLAIN, ids=lambda driver: driver.name)
def test_a_schedule_and_the_latest_update(shop):
    worker = shop.own
    ticks = []
    updates = []
    mails = []

    @worker.schedule("poll", every=SECOND, isolation=sendoff.Isolation.READ_COMMITTED)
    def poll(connection, tick: sendoff.Tick):
        ticks.append(tick)

    @worker.subscribe("mail", "changed", continue_after_give_up=True)
    def mail(connection, message):
        if message.id == "1":
            raise sendoff.Reject("no address")
        mails.append(message.id)

    worker.subscribe("search", "changed", lambda _, message: updates.append(message.id), latest=True, wait=SECOND)

    monday = datetime(2026, 1, 5, tzinfo=timezone.utc)
    assert worker.run_tick("poll", shop.store.connection, at=monday) == 1
    assert ticks.pop() == sendoff.Tick(at=monday, since=monday - SECOND)

    shop.send("changed", 1, 2, key="k")
    sendoff.send_in_own_transaction(shop.connect, "changed", id=3, key="k")
    with worker:
        eventually(lambda: worker.is_ready and len(ticks) >= 2 and updates and len(mails) == 2)
    assert (ticks[1].since, updates, mails) == (ticks[0].at, ["3"], ["2", "3"])
