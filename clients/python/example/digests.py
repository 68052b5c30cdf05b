"""A daily digest whose time each user chooses. The digest itself is sent by a subscriber of `digests.send`."""

from datetime import UTC, datetime, time, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import sendoff

TABLE = """CREATE TABLE digests (
    user_id bigint PRIMARY KEY, at time NOT NULL, zone text NOT NULL, message_id text, due_at timestamptz
)"""


def save_digest(db: Any, user_id: int, at: time, zone: str) -> None:
    [(old_id,)] = db.execute(
        "INSERT INTO digests (user_id, at, zone) VALUES (%s, %s, %s) "
        "ON CONFLICT (user_id) DO UPDATE SET at = excluded.at, zone = excluded.zone RETURNING message_id",
        [user_id, at, zone],
    )
    if old_id:
        sendoff.cancel(db, old_id)
    plan(db, user_id, at, zone, after=datetime.now(UTC))


def delete_digest(db: Any, user_id: int) -> None:
    for (old_id,) in db.execute("DELETE FROM digests WHERE user_id = %s RETURNING message_id", [user_id]):
        sendoff.cancel(db, old_id)


def plan(db: Any, user_id: int, at: time, zone: str, after: datetime) -> None:
    first = datetime.combine(after.astimezone(ZoneInfo(zone)).date(), at, ZoneInfo(zone))
    due_at = first if first > after else first + timedelta(days=1)
    id = sendoff.send(db, "digests.due", json=user_id, due_at=due_at)
    db.execute("UPDATE digests SET message_id = %s, due_at = %s WHERE user_id = %s", [id, due_at, user_id])


def digest_is_due(db: Any, message: sendoff.Message) -> None:
    user_id = message.json(int)
    row = db.execute(
        "SELECT at, zone, due_at FROM digests WHERE user_id = %s AND message_id = %s FOR UPDATE", [user_id, message.id]
    ).fetchone()
    if row is None:
        return  # The user edited or deleted the schedule when this message was already due.

    at, zone, due_at = row
    sendoff.send(db, "digests.send", key=user_id, json=user_id)
    plan(db, user_id, at, zone, after=max(due_at, datetime.now(UTC)))
