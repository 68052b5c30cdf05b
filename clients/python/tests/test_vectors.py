"""The rules that the client shares with Rust and TypeScript."""

import json
import sqlite3
import time
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import pytest

import sendoff
import sendoff.testing
from sendoff import _webhook


def expand(value):
    return value["repeat"] * value["times"] if value.keys() == {"repeat", "times"} else value


VECTORS = json.loads((Path(__file__).parents[2] / "vectors.json").read_bytes(), object_hook=expand)


def cases(group):
    return pytest.mark.parametrize("case", VECTORS[group], ids=lambda case: case.get("name") or case["time"])


@contextmanager
def expecting(code):
    try:
        yield
    except sendoff.SendoffError as error:
        assert error.code == code
    else:
        assert code is None


@pytest.fixture(scope="module")
def memory():
    with closing(sqlite3.connect(":memory:")) as connection:
        sendoff.migrate(connection)
        yield connection


@pytest.fixture
def db(memory):
    yield memory
    memory.rollback()


@cases("messages")
def test_messages(case, db):
    given = case["message"]
    with expecting(case.get("error")):
        sendoff.send(db, **given)
    expected = sendoff.Message(**{**given, "body": given.get("body", "").encode()})
    assert sendoff.testing.sent(db) == ([] if "error" in case else [expected])


@cases("outcomes")
def test_outcomes(case, db):
    with expecting(case.get("error")):
        sendoff.barrier.ack(db, "b", "a", **case["outcome"])
        [(body,)] = db.execute("SELECT body FROM sendoff_outbox")
        sent, stored = json.loads(body), case["stored"]
        error = sent.get("error", "")
        assert (len(error.encode()), "result" in sent) == (stored["bytes"], stored["result"])
        assert error.endswith(stored["ends"])


@cases("times")
def test_times(case, db):
    with expecting(case.get("error")):
        sendoff.send(db, "t", due_at=datetime.fromisoformat(case["time"]))
        assert db.execute("SELECT due_at FROM sendoff_outbox").fetchall() == [(int(case["microseconds"]),)]


@cases("secrets")
def test_secrets(case):
    with expecting(case.get("error")):
        assert len(_webhook.parse_secrets(case["text"])) == case["count"]


@cases("signatures")
def test_signatures(case, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: case["now"])
    headers = {f"webhook-{name}": case[name] for name in ("id", "timestamp", "signature")}
    headers |= {"sendoff-source": "shop", "sendoff-id": case["id"].removeprefix("shop/"), "sendoff-topic": "t"}
    with expecting(None if case["valid"] else "signature"):
        sendoff.verify(headers, bytes.fromhex(case["body_hex"]), secrets=case["secrets"])


@cases("deliveries")
def test_deliveries(case, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: VECTORS["now"])
    headers, body = {name.title(): value for name, value in case["headers"].items()}, bytes.fromhex(case["body_hex"])
    with expecting(case.get("error")):
        message = sendoff.verify(headers, body, secrets=VECTORS["secret"])
        assert message == sendoff.Message(**case["message"], body=body)
        assert sendoff.verify(*sendoff.testing.delivery(**case["message"], body=body)) == message


@cases("records")
def test_records(case, db):
    def as_hex(value):
        return None if value is None else value.hex()

    record = sendoff.Message("1", "shop", "orders", headers=case["headers"]).record
    assert case["record"] == (
        record
        and {
            **{name: getattr(record, name) for name in ("broker", "topic", "partition", "offset", "id")},
            "time_ms": record.time and round(record.time.timestamp() * 1000),
            "key_hex": as_hex(record.key),
            "headers": [[name, as_hex(value)] for name, value in record.headers],
        }
    )
    for name, value in dict(case["record"]["headers"] if record else []).items():
        assert as_hex(record.header(name)) == value

    sendoff.send(db, "orders", headers=case["headers"])
    assert "sendoff-record" not in sendoff.testing.sent(db)[0].headers


@cases("tombstones")
def test_tombstones(case):
    @dataclass
    class Order:
        item: str

    message = sendoff.Message("1", "shop", "orders", headers=case["headers"], body=case["body"].encode())
    assert message.is_tombstone == case["is_tombstone"]
    with pytest.raises(sendoff.Reject):
        message.json(Order)

    if case["is_tombstone"]:
        assert message.json() is None
        assert message.json(Order | None) is None
    else:
        with pytest.raises(sendoff.Reject):
            message.json(Order | None)


@pytest.mark.parametrize("case", VECTORS["list_filters"], ids=lambda case: json.dumps(case["filter"])[:40])
def test_list_filters(db, case):
    if case["valid"]:
        assert sendoff.list_messages(db, **case["filter"]).messages == []
    else:
        with pytest.raises(sendoff.InvalidInput):
            sendoff.list_messages(db, **case["filter"])
