"""Sends in the caller's transaction."""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from . import _values
from ._drivers import Database, writable
from ._message import UNSET, Message, build
from ._values import EPOCH, MICROSECOND, Identifier


async def send(
    connection: Any,
    /,
    topic: str,
    *,
    key: Identifier | None = None,
    json: Any = UNSET,
    body: bytes | str | None = None,
    headers: Mapping[str, str] | None = None,
    id: Identifier | None = None,
    source: str | None = None,
    due_at: datetime | None = None,
    delay: timedelta | None = None,
) -> str:
    """Adds a message to the connection's transaction and returns its id.

    Once that commits, the message is delivered at least once, in order among those with the same `key`.
    """
    due_at = _values.due_time(due_at, delay)
    message = build(topic, key=key, json=json, body=body, headers=headers, id=id, source=source, due_at=due_at)
    db = await writable(connection)
    await insert(db, message)
    return message.id


async def insert(db: Database, message: Message) -> None:
    due_at: str | int | None
    if db.dialect == "postgres":
        # Text parameters bypass any JSON or time codec that the application has registered.
        key, values = "key", "CAST(CAST(? AS text) AS jsonb), ?, CAST(CAST(? AS text) AS timestamptz)"
        due_at = message.due_at.isoformat() if message.due_at else None
    else:
        key, values = "`key`", "?, ?, ?"
        due_at = (message.due_at - EPOCH) // MICROSECOND if message.due_at else None
    await db.execute(
        f"INSERT INTO {db.name('outbox')} (id, source, topic, {key}, headers, body, due_at) "
        f"VALUES (?, ?, ?, ?, {values})",
        message.id,
        message.source,
        message.topic,
        message.key,
        _values.to_json("headers", message.headers),
        message.body,
        due_at,
    )
