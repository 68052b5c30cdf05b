"""Cancels and aborts messages in the caller's transaction."""

import json
from contextlib import suppress
from typing import Any

from . import _queries, _values
from ._drivers import Database, Row, writable
from ._message import BATCH_HEADER, command
from ._outbox import NOW, insert, lock_for_writing
from ._settings import settings
from ._values import Identifier

# After a counter was set back, the key's seq may belong to another message.
_BY_KEY = "seq = (SELECT seq FROM sendoff_message_key WHERE id = ? AND source = ?) AND id = ? AND source = ?"
_HAS_NO_TRIGGER = (
    "SELECT 1 FROM information_schema.statistics WHERE table_schema = DATABASE() "
    "AND table_name = 'sendoff_outbox' AND index_name = 'sendoff_unique_id'"
)


async def cancel(connection: Any, /, id: Identifier, *, source: str | None = None, abort: bool = False) -> bool:
    """Cancels a delayed message if the connection's transaction commits.

    Returns false if there is no such message, or if it is due and may already be in flight.

    With `abort`, it also cancels a subscriber's message that is due or running, and returns whether it found one.
    A running handler's `context.cancelled` is set, but the handler still commits if it succeeds.
    """
    name = (_values.name("id", id), settings.source if source is None else _values.name("source", source))
    abort = _values.flag("abort", abort)

    db = await writable(connection)
    return await _abort(db, *name) if abort else await _cancel_delayed(db, *name)


async def _abort(db: Database, id: str, source: str) -> bool:
    name = {"id": id, "source": source}
    if db.dialect == "postgres":
        [(is_found,)] = await _queries.call_function(db, "outbox_abort", name)
        return bool(is_found)

    await lock_for_writing(db)
    found = await db.query(*_queries.statement(db, "abort-find", name))
    is_deleted = await _cancel_delayed(db, id, source)

    for sent_at, created_at, message_seq, topic, key in found:
        numbers = {"sent_at": int(sent_at), "created_at": int(created_at), "message_seq": int(message_seq)}
        request = {**name, **numbers, "topic": topic, "key": key, "is_deleted": is_deleted}
        await db.execute(*_queries.statement(db, "abort-insert", request))
    return bool(found) or is_deleted


async def _cancel_delayed(db: Database, id: str, source: str) -> bool:
    name = (id, source)
    if db.dialect == "postgres":
        [(cancelled,)] = await db.query(f"SELECT {db.name('cancel')}(CAST(? AS text), CAST(? AS text))", *name)
        return bool(cancelled)
    is_delayed = f"due_at > {NOW[db.dialect]} AND substr(topic, 1, 9) <> '$sendoff.'"
    if db.dialect == "sqlite":
        row = f"sendoff_outbox WHERE {_BY_KEY} AND {is_delayed}"
        await lock_for_writing(db)
        headers = await db.query(f"SELECT headers FROM {row}", *name, *name)
        return await _cancelled(db, id, headers, await db.execute(f"DELETE FROM {row}", *name, *name))
    # Looking first avoids a gap lock, which would block other senders.
    found = await db.query(f"SELECT seq FROM sendoff_outbox WHERE {_BY_KEY} AND {is_delayed}", *name, *name)
    if not found and await db.query(_HAS_NO_TRIGGER):
        found = await db.query(f"SELECT seq FROM sendoff_outbox WHERE id = ? AND source = ? AND {is_delayed}", *name)
    if not found:
        return False
    # The DELETE reads the clock before it waits for a lock.
    headers = await db.query("SELECT headers FROM sendoff_outbox WHERE seq = ? FOR UPDATE", *found[0])
    deleted = await db.execute(f"DELETE FROM sendoff_outbox WHERE seq = ? AND {is_delayed}", *found[0])
    return await _cancelled(db, id, headers, deleted)


async def _cancelled(db: Database, id: str, headers: list[Row], deleted: int) -> bool:
    """Fails the message's member, if it was in a batch."""
    reports = []
    # Another program may have stored any headers.
    with suppress(ValueError, LookupError, TypeError):
        reports = [command("report", json.loads(headers[0][0])[BATCH_HEADER], members=[id], error="cancelled")]
    if deleted == 1 and reports:
        await insert(db, *reports)
    return deleted == 1
