"""Reads and empties Sendoff's tables for an application's tests."""

from typing import Any

from . import _progress
from ._drivers import Database, database, decode
from ._message import Message, stored_body, stored_headers
from ._topics import compile_patterns
from ._values import RESERVED_PREFIX, optional_instant

_TABLES = [
    *("outbox", "message_key", "inbox", "inbox_claim", "inbox_quarantine", "outbox_fanned_out", "outbox_delivery"),
    *("outbox_outcome", "outbox_activity", "outbox_abort", "outbox_result"),
    *("barrier_result", "barrier_evidence", "barrier_member", "barrier"),
]
_MORE_TABLES = {
    "postgres": [],
    "mysql": ["outbox_blocker", "barrier_lock", "barrier_state"],
    "sqlite": ["barrier_group"],
}


async def sent(connection: Any, /, topic: str | None = None) -> list[Message]:
    """Returns the messages in the outbox in send order, optionally of a topic or pattern. No relay should be running."""
    topics = compile_patterns([">" if topic is None else topic])
    messages = (await outbox(await database(connection))).values()
    return [one for one in messages if topics.fullmatch(one.topic) and not one.topic.startswith(RESERVED_PREFIX)]


async def outbox(db: Database, condition: str = "1 = 1") -> dict[int, Message]:
    """The rows by their seq, in that order."""
    if db.dialect == "postgres":
        rest = "key, CAST(headers AS text), body, CAST(extract(epoch FROM due_at) * 1000000 AS bigint)"
    else:
        rest = "`key`, headers, body, due_at"
    rows = await db.query(
        f"SELECT seq, id, source, topic, {rest} FROM {db.name('outbox')} WHERE {condition} ORDER BY seq"
    )
    return {seq: _message(*row) for seq, *row in rows}


def _message(id: Any, source: Any, topic: Any, key: Any, headers: Any, body: Any, due_at: int | None) -> Message:
    return Message(
        id=decode(id),
        source=decode(source),
        topic=decode(topic),
        key=decode(key),
        headers=stored_headers(headers),
        body=stored_body(body),
        due_at=optional_instant(due_at),
    )


async def reset(connection: Any, /) -> None:
    """Deletes all messages and deliveries in any state, used ids, inbox rows and barriers. It does not commit."""
    db = await database(connection)
    for table in _MORE_TABLES[db.dialect] + _TABLES:
        await db.execute(f"DELETE FROM {db.name(table)}")

    _progress.forget_all()
