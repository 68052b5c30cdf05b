"""`message_status`, through each driver."""

import json
from contextlib import closing
from dataclasses import asdict
from datetime import timedelta

import drivers
import pytest
from drivers import subscribe, wait
from processes import eventually

import sendoff
from sendoff import DeliveryStatus, MessageStatus

UNKNOWN = MessageStatus("unknown", 0, None, [])


def test_it_follows_a_message_through_a_drain(driver, connection):
    async def ignore(*_):
        pass

    worker = driver.module.Worker(pytest.fail)
    subscribe(worker, "billing", "t", ignore)
    status = driver.api.message_status
    id = "注文 ?%s:1"

    with driver.transaction(connection):
        driver.api.send(connection, "t", id=id)
        driver.api.send(connection, "t", id=7, source="other", delay=timedelta(hours=1))
        assert status(connection, id) == MessageStatus("waiting", 0, None, [])
        wait(worker.drain(connection, attempt=2))

    handled = {"state": "handled", "attempts": 2, "error": None}
    response = json.dumps(asdict(status(connection, id)))
    assert json.loads(response) == {**handled, "subscribers": [{"subscriber": "billing", **handled}]}
    assert status(connection, 7, source="other").state == "delayed"
    for other in (7, "", "x" * 256, "a\0", "\n", "\ud800"):
        assert status(connection, other) == UNKNOWN
    with pytest.raises(sendoff.InvalidInput):
        status(connection, None)


@drivers.slow
def test_it_shows_each_subscriber_of_a_worker(driver, connect, new_store):
    def reject(*_):
        raise sendoff.Reject("no café")

    store = new_store(driver.dialect).prepare()
    worker = sendoff.Worker(lambda: closing(drivers.plain_connection(store.url)), store=store.url)
    worker.subscribe("billing", "t", lambda *_: None, transaction=False)
    worker.subscribe("email", "t", reject, transaction=False)
    id = sendoff.send_in_own_transaction(lambda: drivers.plain_connection(store.url), "t")

    failure = ("quarantined", 1, "Reject: no café")
    expected = MessageStatus(
        *failure, [DeliveryStatus("email", *failure), DeliveryStatus("billing", "handled", 1, None)]
    )
    with worker:
        eventually(lambda: sendoff.message_status(store.connection, id).subscribers[1:] == expected.subscribers[1:])
        eventually(lambda: sendoff.message_status(store.connection, id).state == "quarantined")
    assert driver.api.message_status(connect(autocommit=True, url=store.url), id) == expected

    store.query("PRAGMA query_only = ON" if driver.dialect == "sqlite" else "START TRANSACTION READ ONLY")
    assert sendoff.message_status(store.connection, id) == expected
