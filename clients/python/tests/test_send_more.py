"""`send_all`, `send_once` and the JSON encoder, through each driver."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import drivers
import pytest

import sendoff
from sendoff.testing import sent

each_database = pytest.mark.parametrize("driver", drivers.PLAIN, ids=lambda driver: driver.name)


@drivers.slow
def test_send_all_keeps_the_order_beyond_the_limit_of_parameters(driver, connection, store):
    first = {"topic": "a", "key": "é", "json": None, "headers": {"h": "v"}, "id": 1, "delay": timedelta(hours=1)}
    with driver.transaction(connection):
        assert driver.api.send_all(connection, []) == []
        ids = driver.api.send_all(connection, [first, *({"topic": "b", "body": b"\0"} for _ in range(4700))])
    one, *rest = sent(store.connection)
    assert [one.id] + [message.id for message in rest] == ids and len(ids) == 4701
    assert (one.id, one.key, one.body, one.headers["h"], bool(one.due_at)) == ("1", "é", b"null", "v", True)
    assert {(message.topic, message.body, message.due_at) for message in rest} == {("b", b"\0", None)}


@drivers.slow
@each_database
def test_send_all_exceeds_a_packet_and_writes_nothing_for_bad_input(connection, store):
    for bad in ({"topic": ""}, {"json": 1}, {"topic": "t", "colour": 1}, "t"):
        with pytest.raises(sendoff.InvalidInput):
            sendoff.send_all(connection, [{"topic": "t"}, bad])
    sendoff.send_all(connection, [{"topic": "t", "body": bytes(4 << 20)}] * 4)
    connection.commit()
    assert store.query(f"SELECT length(body) FROM {store.table('outbox')}") == [(4 << 20,)] * 4


def test_send_once_keeps_the_transaction(driver, connection, store):
    with driver.transaction(connection):
        drivers.wait(driver.execute(connection, "INSERT INTO effects VALUES (1)"))
        assert [driver.api.send_once(connection, "t", id=id) for id in (1, 1, 2)] == [True, False, True]
    assert ([message["id"] for message in store.relay()], store.effects()) == (["1", "2"], [1])
    with driver.transaction(connection):
        assert not driver.api.send_once(connection, "t", id=1)
        assert driver.api.send_once(connection, "t", id=1, source="other")
        with pytest.raises(sendoff.InvalidInput):
            driver.api.send_once(connection, "t", id=None)
    assert [message.source for message in sent(store.connection)] == ["other"]


@each_database
def test_one_of_several_concurrent_senders_sends(driver, connect, store):
    def send(connection):
        with driver.transaction(connection):
            return sendoff.send_once(connection, "t", id="same")

    with ThreadPoolExecutor(3) as pool:
        assert sorted(pool.map(send, [connect() for _ in range(3)])) == [False, False, True]


def test_the_json_encoder(configure):
    for encoder in (lambda value: json.dumps(value, default=sorted), lambda _: b"[1, 2]"):
        configure(json_encoder=encoder)
        assert sendoff.verify(*sendoff.testing.delivery("t", json={2, 1})).json() == [1, 2]
    configure(json_encoder=lambda value: value)
    with pytest.raises(sendoff.InvalidInput, match="json_encoder"):
        sendoff.testing.delivery("t", json=None)
