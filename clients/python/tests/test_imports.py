"""Batches as an operator meets them: retries, renamed subscribers, roles and targets."""

import json
import re
import subprocess
import time
from datetime import timedelta
from uuid import uuid4

import pytest
from processes import eventually
from test_batches import DATABASES, commit, each_database, rows

import sendoff
from sendoff import barrier

on_postgres = pytest.mark.parametrize("driver", [DATABASES["postgres"]])


def errors(db, id):
    return {one.member: one.error or one.status for one in barrier.results(db, id)}


@each_database
def test_an_import_on_two_days_reports_what_happened(shop):
    reports, broken = [], {2, 5}

    def row(db, message):
        if int(message.id) in broken:
            raise sendoff.Reject("no such customer")
        shop.run(shop.write(db, int(message.id)))

    def record(db, message):
        time.sleep(0.2)
        shop.run(shop.write(db, -int(message.id)))
        given_up.append(message.id)

    def report(db, message):
        ended = message.json()
        reports.append((ended["reason"], errors(db, ended["barrier"]), list(given_up)))
        if ended["reason"] == "first_failure":
            barrier.cancel(db, ended["barrier"])

    given_up, rejected = [], "permanent: Reject: no such customer"
    shop.own.subscribe("rows", "row", row, on_give_up=record)
    shop.own.subscribe("report", "done", report)
    shop.own.start()
    commit(shop, barrier.fan_out, "monday", rows(1, 2), continue_with="done")
    eventually(lambda: reports)
    broken.remove(2)
    assert "requeued 1 message" in shop.store.run("barrier", "retry", "monday")
    eventually(lambda: len(reports) == 2)
    shop.left(0)

    # The horizon passes, but the inbox still has Monday's ids.
    shop.store.query(f"DELETE FROM {shop.store.table('message_key')}")
    commit(shop, barrier.fan_out, "tuesday", rows(1, 3), continue_with="done")
    eventually(lambda: len(reports) == 3)
    shop.store.run("pause", "--key", "later")
    members = [*rows(5), *rows(6, key="later")]
    commit(shop, barrier.fan_out, "wrong-file", members, continue_with="done", first_failure_ends=True)
    eventually(lambda: shop.store.query(f"SELECT 1 FROM {shop.store.table('barrier')} WHERE cancellation = 'skip'"))
    shop.store.run("resume", "--key", "later")
    shop.left(1)
    assert reports == [
        ("all", {"1": "ok", "2": rejected}, ["2"]),
        ("all", {"1": "ok", "2": "ok"}, ["2"]),
        ("all", {"1": "duplicate", "3": "ok"}, ["2"]),
        ("first_failure", {"5": rejected, "6": "missing"}, ["2", "5"]),
    ]
    assert shop.store.effects() == [-5, -2, 1, 2, 3]


@on_postgres
def test_a_renamed_subscriber_is_named_and_excused(shop):
    shop.store.query(
        "INSERT INTO sendoff.outbox_subscriber (name, topic, seen_at) VALUES ('old', 'row', 0), ('old', 'lost', 0)"
    )
    shop.own.subscribe("new", "row", lambda _, __: None)
    shop.own.start()
    commit(shop, barrier.fan_out, "b", [*rows(1), *rows(2, topic="lost")])
    eventually(lambda: shop.store.query("SELECT 1 FROM sendoff.outbox_outcome"))
    assert "sendoff subscribers remove old --excuse-members" in shop.store.run("barrier", "why", "b")
    removed = json.loads(shop.store.run("subscribers", "remove", "old", "--excuse-members", "--json"))
    assert removed["members"] == {"excused": 1, "failed": 1}
    shop.left(1)
    shop.store.run("barrier", "retry", "b")
    shop.left(1)
    assert errors(shop.store.connection, "b") == {"1": "ok", "2": "no_route: its subscriber was removed"}


@on_postgres
def test_a_confirmed_publish_can_resolve_a_member(shop, monkeypatch):
    shop.store.query("INSERT INTO sendoff.outbox_subscriber (name, topic, seen_at) VALUES ('rows', 'row', 0)")
    commit(shop, barrier.fan_out, "b", rows(1, topic="hook"), sealed=False)
    shop.store.relay()
    commit(shop, barrier.add, "b", [*rows(2, topic="hook"), *rows(3)])
    monkeypatch.setenv("SENDOFF_RELAY_RESOLVE_MEMBERS", "on-publish")
    shop.store.relay()
    shop.store.relay()
    assert errors(shop.store.connection, "b") == {"1": "pending", "2": "ok", "3": "pending"}


@on_postgres
def test_only_a_coordinator_changes_a_guarded_barrier(shop):
    writer, both = (f"role_{uuid4().hex}" for _ in range(2))

    def warns():
        done = subprocess.run(shop.store.command("doctor"), check=False, capture_output=True, text=True)
        return "--barrier-commands" in done.stdout

    def resolve(role, by_header, by_command):
        shop.store.query(f"SET ROLE {role}")
        shop.send("row", by_header, headers={"sendoff-batch": "b"})
        report = json.dumps({"members": [by_command]})
        shop.store.query(f"SELECT sendoff.send_json('$sendoff.barrier.report', 'barrier:b', '{report}'); RESET ROLE")

    shop.store.run("roles", "--writer", writer, "--apply")
    commit(shop, barrier.create, "b", list("abcdefgh"))
    commit(shop, barrier.fan_out, "delayed", rows(1, delay=timedelta(hours=1)))
    resolve(writer, "a", "b")
    assert warns()
    shop.store.run("roles", "--writer", both, "--coordinator", both, "--barrier-commands", "coordinator", "--apply")
    shop.store.run("migrate")
    assert not warns()
    resolve(writer, "c", "d")
    resolve(both, "e", "f")
    shop.store.query(f"SET ROLE {writer}")
    with pytest.raises(Exception, match="only a coordinator"):
        commit(shop, sendoff.cancel, 1)
    shop.store.query("RESET ROLE")
    shop.store.run("roles", "--writer", writer, "--barrier-commands", "writer", "--apply")
    resolve(writer, "g", "h")
    topics = []
    shop.own.subscribe("all", ">", lambda _, message: topics.append(message.topic))
    shop.own.start()
    shop.left(1)
    assert [name for name, status in errors(shop.store.connection, "b").items() if status != "ok"] == ["c", "d"]
    assert sorted(topics) == ["row"] * 4 + ["sendoff.barrier.report"]


@on_postgres
def test_a_relay_that_cannot_read_barriers_still_runs_their_tasks(shop):
    role = f"role_{uuid4().hex}"
    shop.store.run("roles", "--relay", role, "--apply")
    shop.store.query(f"ALTER ROLE {role} LOGIN; REVOKE SELECT ON sendoff.barrier FROM {role}")
    commit(shop, barrier.fan_out, "b", rows(1, delay=timedelta(hours=1)))
    commit(shop, sendoff.cancel, 1)
    *command, url = shop.store.command("worker", "--run-tasks")
    subprocess.run([*command, re.sub("//[^@]*@", f"//{role}@", url)], check=True, timeout=60)
    assert errors(shop.store.connection, "b") == {"1": "cancelled"}
