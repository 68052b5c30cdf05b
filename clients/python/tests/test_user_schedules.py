"""The manual's recipe for schedules that users edit."""

import runpy
from datetime import UTC, datetime, time, timedelta
from pathlib import Path
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest

import sendoff
from sendoff.testing import sent

recipe = SimpleNamespace(**runpy.run_path(Path(__file__).parents[1] / "example/digests.py"))
DAY = timedelta(days=1)


@pytest.fixture
def db(stores):
    connection = stores["postgres"].connection
    with connection.transaction(force_rollback=True):
        sendoff.testing.reset(connection)
        connection.execute(recipe.TABLE)
        yield connection


@pytest.fixture
def worker():
    worker = sendoff.Worker(pytest.fail)
    worker.subscribe("digest-times", "digests.due", recipe.digest_is_due)
    return worker


def in_hours(hours):
    return (datetime.now(UTC) + timedelta(hours=hours)).replace(microsecond=0)


def digests(db):
    return [message.json() for message in sent(db, "digests.send")]


def due_times(db):
    return [message.due_at for message in sent(db, "digests.due")]


def test_a_schedule_repeats_and_follows_its_edits(db, worker):
    recipe.save_digest(db, 1, in_hours(1).time(), "UTC")
    recipe.save_digest(db, 1, (due_at := in_hours(3)).time(), "UTC")
    recipe.save_digest(db, 2, in_hours(1).time(), "UTC")
    recipe.delete_digest(db, 2)
    assert due_times(db) == [due_at]

    assert worker.drain(db, advance=timedelta(hours=2)) == 0
    assert worker.drain(db, advance=timedelta(hours=1)) == 1
    assert (digests(db), db.execute("SELECT due_at FROM digests").fetchall()) == ([1], [(due_at + DAY,)])

    worker.drain(db, advance=DAY + timedelta(hours=3))
    assert (digests(db), len(due_times(db))) == ([1, 1], 1)


def test_an_edit_overrules_a_message_that_is_already_due(db, worker):
    for user_id in (1, 2):
        recipe.save_digest(db, user_id, in_hours(1).time(), "UTC")
    db.execute("UPDATE sendoff.outbox SET due_at = due_at - interval '2 hours'")

    recipe.save_digest(db, 1, (due_at := in_hours(3)).time(), "UTC")
    recipe.delete_digest(db, 2)
    assert (worker.drain(db), digests(db), due_times(db)) == (2, [], [due_at])


def test_an_outage_causes_one_run(db, worker):
    at = in_hours(1)
    recipe.save_digest(db, 1, at.time(), "UTC")
    for table in ("digests", "sendoff.outbox"):
        db.execute(f"UPDATE {table} SET due_at = due_at - interval '72 hours'")

    assert (worker.drain(db), digests(db), due_times(db)) == (1, [1], [at])


def test_a_time_stays_local_when_the_clocks_change(db):
    oslo = ZoneInfo("Europe/Oslo")
    recipe.plan(db, 1, time(8), "Europe/Oslo", after=datetime(2030, 3, 30, 7, tzinfo=UTC))
    assert [due_at.astimezone(oslo).isoformat() for due_at in due_times(db)] == ["2030-03-31T08:00:00+02:00"]
