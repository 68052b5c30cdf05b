"""The scenarios of clients/drain-cases.json, through `drain` and through a real worker."""

import json
import time
from contextlib import closing, nullcontext, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path

import drivers
import pytest
from processes import eventually

import sendoff
from sendoff import barrier

CASES = json.loads((Path(__file__).parents[2] / "drain-cases.json").read_text())["cases"]
ERRORS = {"throw": ValueError, "reject": sendoff.Reject, "decode": sendoff.Reject, "postpone": sendoff.RetryAfter}

pytestmark = [
    pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"]),
    pytest.mark.parametrize("driver", drivers.PLAIN[: 3 if drivers.FULL else 1], ids=lambda driver: driver.name),
]


def arguments(fields):
    return {
        name.removesuffix("_ms"): timedelta(milliseconds=value) if name.endswith("_ms") else value
        for name, value in fields.items()
    }


def messages(listed):
    return [{"topic": "t", "key": "k", "body": "not JSON", **arguments(fields)} for fields in listed]


def perform(step, db, message, context):
    match step.split():
        case ["send", id, topic]:
            sendoff.send(db, topic, id=id, key="k")
        case ["forward", id, topic]:
            sendoff.send(db, topic, id=id, key="k", headers=message.headers)
        case ["add", id, topic]:
            barrier.add(db, context.batch, messages([{"id": id, "topic": topic}]))
        case ["result", text]:
            context.set_result(text)
        case ["transaction"]:
            context.transaction(lambda _: None)
        case ["decode"]:
            message.json()
        case ["postpone"]:
            raise sendoff.RetryAfter(timedelta(hours=1))
        case _:
            raise ERRORS[step]("on purpose")


def describe(member):
    detail = member.error.partition(":")[0] if member.error else member.result
    return f"{member.status}: {detail}" if detail else member.status


class Scenario:
    def __init__(self, case, driver, store):
        self.case = case
        self.store = store
        self.calls = []
        self.worker = sendoff.Worker(lambda: closing(driver.connect(store.url)), store=store.url)

        self.commit_messages()
        self.worker.drain(store.connection)

        for name, fields in case["subscribers"].items():
            options = arguments(fields)
            handler = partial(self.handle, options.pop("steps", {}))
            give_up = self.give_up if options.pop("give_up", False) else None
            self.worker.subscribe(name, options.pop("topics", "t"), handler, on_give_up=give_up, **options)

    def commit_messages(self):
        db = self.store.connection
        self.store.query("BEGIN")
        for subscriber, id in self.case.get("inbox", []):
            sendoff.admit(db, subscriber, "app", id)
            time.sleep(0.005)

        for batch in self.case.get("batches", []):
            options = {name: batch[name] for name in ("parent", "continue_with") if name in batch}
            barrier.fan_out(db, batch["id"], messages(batch["messages"]), **options)
            for member in batch.get("acknowledged", []):
                barrier.ack(db, batch["id"], member)
            if batch.get("cancelled"):
                barrier.cancel(db, batch["id"])

        sendoff.send_all(db, messages(self.case.get("messages", [])))
        for id in self.case.get("aborted", []):
            assert sendoff.cancel(db, id, abort=True)
        self.store.query("COMMIT")

    def handle(self, steps, db, message, context):
        call = "done" if message.topic == "done" else message.id
        self.calls.append((context.subscriber, f"{call} in {context.batch}" if context.batch else call))
        for step in steps.get(message.id, []):
            perform(step, db, message, context)

    def give_up(self, db, message, context):
        self.calls.append((context.subscriber, f"give up {message.id}: {context.reason} after {context.attempts}"))

    def results(self, id):
        details = sendoff.message_details(self.store.connection, id)
        return {one.subscriber: one.result for one in details.subscribers} if details else {}

    def observe(self, expected):
        db = self.store.connection
        calls = {}
        for subscriber, call in sorted(self.calls) if self.case.get("unordered") else self.calls:
            calls.setdefault(subscriber, []).append(call)

        found = {
            "calls": calls,
            "states": {id: sendoff.message_status(db, id).state for id in expected.get("states", [])},
            "results": {id: self.results(id) for id in expected.get("results", [])},
            "listed": sorted(f"{one.id} {one.subscriber} {one.state}" for one in sendoff.list_messages(db).messages),
            "members": {
                batch: {member.member: describe(member) for member in barrier.results(db, batch)}
                for batch in expected.get("members", [])
            },
        }
        return {field: found[field] for field in expected}


def raising(case):
    step = case.get("drain", {}).get("raises")
    return pytest.raises(ERRORS[step]) if step else nullcontext()


def test_drain(case, driver, store, new_store):
    # Other tests run relays on the shared store.
    store = new_store(driver.dialect).prepare() if "aborted" in case else store
    scenario = Scenario(case, driver, store)
    expected = case["expect"] | case.get("drain", {})
    expected.pop("raises", None)

    with raising(case):
        scenario.worker.drain(store.connection)
    assert scenario.observe(expected) == expected


@drivers.slow
def test_worker(case, driver, new_store):
    store = new_store(driver.dialect).prepare()
    scenario = Scenario(case, driver, store)
    expected = case["expect"]

    with scenario.worker:
        # Beside a worker, a drain raises the same errors. Otherwise it returns only when all is done.
        with raising(case) as raised:
            scenario.worker.drain(store.connection)
        if raised:
            # The comparison below shows the difference.
            with suppress(AssertionError):
                eventually(lambda: scenario.observe(expected) == expected)
        assert scenario.observe(expected) == expected
    assert scenario.observe(expected) == expected
