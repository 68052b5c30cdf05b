"""Admits messages in the caller's transaction."""

import random
from typing import Any

from . import _values
from ._drivers import Database, writable
from ._values import Identifier

_SWEEP_CHANCE = 0.01


async def admit(connection: Any, /, consumer: str, source: str, id: Identifier) -> bool:
    """Records that a consumer handles a message. Do the work, in the same transaction, only if this returns true.

    A concurrent delivery of the same message waits here until this transaction ends.
    """
    row = (_values.name("consumer", consumer), _values.text("source", source, 1024), _values.name("id", id, 1024))
    db = await writable(connection)
    if db.dialect == "postgres":
        text = "CAST(? AS text)"
        [(admitted,)] = await db.query(f"SELECT {db.name('inbox_admit')}({text}, {text}, {text})", *row)
        return bool(admitted)
    insert = "INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?)"
    if db.dialect == "sqlite":
        return bool(await db.execute(f"{insert} ON CONFLICT (consumer, source, id) DO NOTHING", *row) == 1)
    # A changed row counts as 2. An unchanged one would count as 1 with CLIENT_FOUND_ROWS, like a new one.
    if await db.execute(f"{insert} ON DUPLICATE KEY UPDATE handled_at = handled_at + 1", *row) != 1:
        return False
    if random.random() < _SWEEP_CHANCE:
        await _sweep_mysql(db)
    return True


async def _sweep_mysql(db: Database) -> None:
    """The other databases delete expired rows while admitting. Deleting by primary key avoids gap locks."""
    expired = await db.query(
        "SELECT consumer, source, id, handled_at FROM sendoff_inbox "
        "WHERE handled_at < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) "
        "- (SELECT keep_for FROM sendoff_inbox_retention) ORDER BY handled_at LIMIT 200"
    )
    for row in expired:
        await db.execute(
            "DELETE FROM sendoff_inbox WHERE consumer = ? AND source = ? AND id = ? AND handled_at = ?", *row
        )
