"""Admits messages in the caller's transaction, and deletes expired records."""

import random
from typing import Any

from . import _values
from ._drivers import Database, writable
from ._outbox import NOW
from ._values import Identifier

_SWEEP_CHANCE = 0.01
_SWEEP_ROWS_MAX = 200
# A plain DELETE would wait for other consumers' rows.
_SWEEP_MYSQL = (
    "DELETE record FROM (SELECT consumer, source, id FROM sendoff_inbox FORCE INDEX (sweep) "
    f"WHERE handled_at < ? ORDER BY handled_at LIMIT {_SWEEP_ROWS_MAX} FOR UPDATE SKIP LOCKED) AS expired "
    "STRAIGHT_JOIN sendoff_inbox AS record FORCE INDEX (PRIMARY) USING (consumer, source, id) "
    # A subscriber's rows are left to its relay, which spares those of waiting deliveries.
    "WHERE NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber "
    "WHERE name = SUBSTRING_INDEX(REPLACE(record.consumer, '_running.', ''), ':', 1))"
)


async def admit(connection: Any, /, consumer: str, source: str, id: Identifier) -> bool:
    """Records that a consumer handles a message. Do the work, in the same transaction, only if this returns true.

    A concurrent delivery of the same message waits here until this transaction ends.
    """
    row = _row(consumer, source, id)
    db = await writable(connection)
    if db.dialect == "postgres":
        text = "CAST(? AS text)"
        [(admitted,)] = await db.query(f"SELECT {db.name('inbox_admit')}({text}, {text}, {text})", *row)
        return bool(admitted)
    is_new = await record(db, *row)
    if is_new and is_sweep_due(db):
        await sweep(db)
    return is_new


def _row(consumer: str, source: str, id: Identifier) -> tuple[str, str, str]:
    return _values.name("consumer", consumer), _values.text("source", source, 1024), _values.name("id", id, 1024)


async def record(db: Database, consumer: str, source: str, id: str) -> bool:
    """Admits a message without sweeping."""
    row = _row(consumer, source, id)
    insert = f"INSERT INTO {db.name('inbox')} (consumer, source, id) VALUES (?, ?, ?)"
    if db.dialect == "postgres":
        return bool(await db.query(f"{insert} ON CONFLICT ON CONSTRAINT inbox_pkey DO NOTHING RETURNING 1", *row))
    if db.dialect == "sqlite":
        return bool(await db.execute(f"{insert} ON CONFLICT (consumer, source, id) DO NOTHING", *row) == 1)
    # A changed row counts as 2. An unchanged one would count as 1 with CLIENT_FOUND_ROWS, like a new one.
    return bool(await db.execute(f"{insert} ON DUPLICATE KEY UPDATE handled_at = handled_at + 1", *row) == 1)


def is_sweep_due(db: Database) -> bool:
    """SQLite sweeps with a trigger."""
    return db.dialect != "sqlite" and random.random() < _SWEEP_CHANCE


async def sweep(db: Database) -> None:
    if db.dialect == "postgres":
        await db.query(f"SELECT {db.name('inbox_prune')}({_SWEEP_ROWS_MAX})")
        return
    # Only locking reads leave the snapshot of the caller's transaction open.
    for (before,) in await db.query(
        f"SELECT {NOW['mysql']} - keep_for FROM sendoff_inbox_retention LOCK IN SHARE MODE"
    ):
        await db.execute(_SWEEP_MYSQL, before)
