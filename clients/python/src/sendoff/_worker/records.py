"""What a drain reads and writes about deliveries. A worker leaves this to its relay."""

import itertools
import json
import secrets
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal, NamedTuple

from .._drivers import Database, Row, decode, mysql_code
from .._outbox import NOW
from .._values import instant
from .subscriber import Subscriber

_MYSQL_DENIED = (1142, 1143)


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

CANCELLED = Ending("skipped", reason="cancelled")
_UNUSED_SEQS = itertools.count(-(2**32) - secrets.randbits(52))


class Start(NamedTuple):
    """What a drain reads just before it handles a message."""

    sent_at: datetime | None = None
    now_microseconds: int | None = None
    is_aborted: bool = False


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


async def aborted_messages(db: Database, condition: str = "1 = 1") -> set[int]:
    """Returns the seqs of the aborted messages that are in the outbox."""
    sql = (
        f"SELECT o.seq FROM {db.name('outbox')} o JOIN {db.name('outbox_abort')} a "
        f"ON a.id = o.id AND a.source = o.source AND a.sent_at = {_delivery_time(db)} WHERE {condition}"
    )
    return {seq for (seq,) in await _if_allowed(db, "SELECT", "outbox_abort", sql)}


async def read_start(db: Database, seq: int) -> Start:
    is_message = f"o.seq = {int(seq)}"
    times = f"{_microseconds(db, 'o.created_at')} AS sent_at, {_microseconds(db, NOW[db.dialect])} AS started_at"
    rows = await db.query(f"SELECT {times} FROM {db.name('outbox')} o WHERE {is_message}")
    if not rows:
        return Start()

    [(sent_at, now)] = rows
    return Start(instant(sent_at), int(now), bool(await aborted_messages(db, is_message)))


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


async def record_outcomes(db: Database, seq: int, endings: Mapping[str, Ending], start: Start) -> None:
    """Call it while the message is in the outbox."""
    for subscriber, ending in endings.items():
        columns = {
            "sent_at": _delivery_time(db),
            "attempts": str(ending.failed_attempts),
            "created_at": f"CASE WHEN o.due_at > o.created_at THEN {_microseconds(db, 'o.created_at')} END",
        }
        if ending.outcome in ("handled", "discarded"):
            columns["started_at"] = str(start.now_microseconds or "NULL")

        failures = json.dumps([{"error": ending.error}]) if ending.error else None
        texts = {"outcome": ending.outcome, "subscriber": subscriber, "failures": failures}
        await _insert_outcome(db, columns, texts, f"{db.name('outbox')} o WHERE o.seq = {int(seq)}")


async def record_result(db: Database, seq: int, subscriber: str, result: str) -> None:
    """Call it while the message is in the outbox."""
    times = f"{_delivery_time(db)}, {_microseconds(db, NOW[db.dialect])}"
    sql = (
        f"INSERT INTO {db.name('outbox_result')} (seq, id, source, sent_at, kept_at, subscriber, result) "
        f"SELECT {_unused_seq()}, o.id, o.source, {times}, {_text(db)}, {_text(db)} "
        f"FROM {db.name('outbox')} o WHERE o.seq = {int(seq)}"
    )
    await _if_allowed(db, "INSERT", "outbox_result", sql, subscriber, result)


async def deleted_messages(db: Database, subscribers: Sequence[Subscriber]) -> dict[Row, list[str]]:
    """Finds the delayed messages that an abort has deleted, and that have no outcomes yet.

    Returns the names of their subscribers by id, source and time.
    """
    sql = f"SELECT id, source, sent_at, topic FROM {db.name('outbox_abort')} WHERE settled_at = 0 AND is_deleted = 1"

    found = {}
    for id, source, sent_at, topic in await _if_allowed(db, "SELECT", "outbox_abort", sql):
        if names := [subscriber.name for subscriber in subscribers if subscriber.matches(decode(topic))]:
            found[decode(id), decode(source), int(sent_at)] = names
    return found


async def skip_deleted_messages(db: Database, subscribers: Sequence[Subscriber]) -> None:
    """Makes their outcomes from the abort's row."""
    table = db.name("outbox_abort")

    for (id, source, sent_at), names in (await deleted_messages(db, subscribers)).items():
        is_request = f"id = {_text(db)} AND source = {_text(db)} AND sent_at = {sent_at}"
        columns = {"sent_at": "sent_at", "attempts": "0"}
        for name in names:
            texts = {"outcome": "skipped", "subscriber": name}
            await _insert_outcome(db, columns, texts, f"{table} WHERE {is_request}", id, source)

        settle = f"UPDATE {table} SET settled_at = {_microseconds(db, NOW[db.dialect])} WHERE {is_request}"
        await _if_allowed(db, "UPDATE", "outbox_abort", settle, id, source)


async def _insert_outcome(
    db: Database, columns: Mapping[str, str], texts: Mapping[str, str | None], origin: str, *parameters: object
) -> None:
    """`columns` has SQL expressions, and `texts` has values. The message's names come from the row `origin`."""
    is_postgres = db.dialect == "postgres"
    expressions = {
        "seq": str(_unused_seq()) if is_postgres else "NULL",
        "ended_at": _microseconds(db, NOW[db.dialect]),
        **{name: name for name in ("id", "source", "topic", "key" if is_postgres else "`key`")},
        **columns,
        **dict.fromkeys(texts, _text(db)),
    }

    sql = (
        f"INSERT INTO {db.name('outbox_outcome')} ({', '.join(expressions)}) "
        f"SELECT {', '.join(expressions.values())} FROM {origin}"
    )
    await _if_allowed(db, "INSERT", "outbox_outcome", sql, *texts.values(), *parameters)


async def delete_message(db: Database, seq: int) -> None:
    await db.execute(f"DELETE FROM {db.name('outbox')} WHERE seq = {int(seq)}")


def _unused_seq() -> int:
    """Workers take the next seq, and would wait for a test's transaction that has taken it too.

    These seqs are below theirs, and rise, which keeps a list in order.
    """
    return next(_UNUSED_SEQS)


def _delivery_time(db: Database) -> str:
    """With the id and source, this time ties the message `o` to its abort, outcomes and results."""
    return _microseconds(db, "CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END")


def _text(db: Database) -> str:
    return "CAST(? AS text)" if db.dialect == "postgres" else "?"


def _microseconds(db: Database, time: str) -> str:
    return f"CAST(extract(epoch FROM {time}) * 1000000 AS bigint)" if db.dialect == "postgres" else time


def _names(subscribers: Sequence[Subscriber]) -> str:
    """A subscriber's name has no character that needs escaping."""
    return ", ".join(f"'{subscriber.name}'" for subscriber in subscribers) or "NULL"


async def _if_allowed(
    db: Database, privilege: Literal["SELECT", "INSERT", "UPDATE"], table: str, sql: str, *parameters: object
) -> list[Row]:
    """A drain also works for a role without the privilege."""
    allowed = f"SELECT 1 WHERE has_table_privilege('{db.name(table)}', '{privilege}')"
    if db.dialect == "postgres" and not await db.query(allowed):
        return []

    try:
        if privilege == "SELECT":
            return await db.query(sql, *parameters)
        await db.execute(sql, *parameters)
    except Exception as error:
        if mysql_code(error) not in _MYSQL_DENIED:
            raise
    return []
