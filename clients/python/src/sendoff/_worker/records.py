"""What a drain reads and writes about deliveries. A worker leaves this to its relay."""

import json
import secrets
from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from .._drivers import Database, Row, decode, mysql_code
from .._outbox import NOW
from .._schema import has_table
from .subscriber import Subscriber

_MYSQL_DENIED_OR_MISSING = (1142, 1143, 1146)


class Ending(NamedTuple):
    outcome: Literal["handled", "duplicate", "superseded", "skipped", "discarded"]
    failed_attempts: int = 0
    # For a member that has failed.
    reason: str | None = None
    error: str | None = None

    @property
    def member_error(self) -> str | None:
        return f"{self.reason}: {self.error}" if self.error else self.reason


# By a message's seq and a subscriber's name.
Endings = dict[tuple[int, str], Ending]


async def already_admitted(db: Database, subscribers: Sequence[Subscriber]) -> Endings:
    """Finds the outbox's messages in the inbox. A record that is older than its message is another message's."""
    sql = (
        f"SELECT o.seq, i.consumer, i.handled_at < o.created_at AS is_older FROM {db.name('outbox')} o "
        f"JOIN {db.name('inbox')} i ON i.consumer IN ({_names(subscribers)}) AND i.source = o.source AND i.id = o.id"
    )
    return {
        (seq, decode(name)): Ending("duplicate", reason="duplicate") if is_older else Ending("handled")
        for seq, name, is_older in await _if_allowed(db, "SELECT", "inbox", sql)
    }


async def has_untried_deliveries(db: Database, subscribers: Sequence[Subscriber]) -> bool:
    """Only the first delivery of a key counts, since the others may be waiting for its retry."""
    sql = (
        f"SELECT 1 FROM {db.name('outbox_delivery')} d WHERE subscriber IN ({_names(subscribers)}) "
        "AND failures IS NULL AND state = 'waiting' AND (ready_at IS NOT NULL OR claim IS NOT NULL)"
    )
    if db.dialect == "sqlite":
        # The test's write lock can keep the relay from deleting a delivery that is done.
        sql += " AND (subscriber, source, id) NOT IN (SELECT consumer, source, id FROM sendoff_inbox)"
    return bool(await _if_allowed(db, "SELECT", "outbox_delivery", f"{sql} LIMIT 1"))


async def record_outcomes(db: Database, seq: int, endings: Mapping[str, Ending]) -> None:
    """Call it while the message is in the outbox."""
    is_postgres = db.dialect == "postgres"
    names = f"id, source, topic, {'key' if is_postgres else '`key`'}"
    text = "CAST(? AS text)" if is_postgres else "?"
    times = f"{_microseconds(db, NOW[db.dialect])}, {_microseconds(db, 'created_at')}"

    for subscriber, ending in endings.items():
        # PostgreSQL's workers take the next seq, and would wait for a test's transaction that has taken it too.
        own_seq = -1 - secrets.randbits(52) if is_postgres else "NULL"
        failures = json.dumps([{"error": ending.error}]) if ending.error else None
        sql = (
            f"INSERT INTO {db.name('outbox_outcome')} "
            f"(seq, ended_at, sent_at, attempts, outcome, subscriber, failures, {names}) "
            f"SELECT {own_seq}, {times}, {ending.failed_attempts}, {text}, {text}, {text}, {names} "
            f"FROM {db.name('outbox')} WHERE seq = {int(seq)}"
        )
        await _if_allowed(db, "INSERT", "outbox_outcome", sql, ending.outcome, subscriber, failures)


async def delete_message(db: Database, seq: int) -> None:
    await db.execute(f"DELETE FROM {db.name('outbox')} WHERE seq = {int(seq)}")


def _microseconds(db: Database, time: str) -> str:
    return f"CAST(extract(epoch FROM {time}) * 1000000 AS bigint)" if db.dialect == "postgres" else time


def _names(subscribers: Sequence[Subscriber]) -> str:
    """A subscriber's name has no character that needs escaping."""
    return ", ".join(f"'{subscriber.name}'" for subscriber in subscribers) or "NULL"


async def _if_allowed(
    db: Database, privilege: Literal["SELECT", "INSERT"], table: str, sql: str, *parameters: object
) -> list[Row]:
    """A drain also works for a role without the privilege, and on an older schema without the table."""
    allowed = f"SELECT 1 WHERE has_table_privilege(to_regclass('{db.name(table)}'), '{privilege}')"
    if db.dialect == "postgres" and not await db.query(allowed):
        return []
    if db.dialect == "sqlite" and not await has_table(db, db.name(table)):
        return []

    try:
        if privilege == "SELECT":
            return await db.query(sql, *parameters)
        await db.execute(sql, *parameters)
    except Exception as error:
        if mysql_code(error) not in _MYSQL_DENIED_OR_MISSING:
            raise
    return []
