"""A program written against release 0.1.4. If it fails, fix the client: it stands for what users already have."""

from contextlib import contextmanager
from datetime import timedelta

import drivers
import pytest
from processes import eventually

import sendoff
from sendoff import barrier


@drivers.slow
@pytest.mark.parametrize("driver", drivers.PLAIN, ids=lambda driver: driver.name)
def test_a_batch_of_calls(shop, spans):
    worker, calls, given_up, results = shop.own, [], [], []

    @contextmanager
    def around(context):
        calls.append((context.message.id, context.attempt, context.is_last_attempt))
        yield

    def give_up(connection, message, context):
        given_up.append((message.id, context.reason, context.error, context.attempts))

    options = {"concurrency": 5, "attempts_max": 2, "backoff_first": timedelta(milliseconds=1), "on_give_up": give_up}

    @worker.subscribe("email", "mails", transaction=False, **options)
    def mail(pool, message, context: sendoff.Context):
        assert context is sendoff.Context.current() and context.batch == "monday"
        if message.id == "bad":
            raise OSError("no route")
        if calls.count(("good", 1, False)) == 1:
            raise sendoff.RetryAfter(timedelta(milliseconds=50), pause=True)
        context.set_result(7)
        context.transaction(lambda connection: connection.cursor().execute("INSERT INTO effects VALUES (1)"))

    worker.subscribe("report", "done", lambda connection, _: results.extend(barrier.results(connection, "monday")))
    worker.around = around
    with worker:
        shop.store.query("BEGIN")
        mails = [{"topic": "mails", "id": id} for id in ("bad", "good")]
        barrier.fan_out(shop.store.connection, "monday", mails, continue_with="done")
        shop.store.query("COMMIT")
        eventually(lambda: results and given_up)
    assert [(one.member, one.status, one.result) for one in results] == [("bad", "failed", None), ("good", "ok", 7)]
    assert (given_up, shop.store.effects()) == ([("bad", "attempts", "OSError: no route", 2)], [1])
    assert calls.count(("good", 1, False)) == 2 and ("bad", 2, True) in calls
    assert {span.attributes["messaging.sendoff.attempt"] for span in spans() if span.name == "process mails"} == {1, 2}
