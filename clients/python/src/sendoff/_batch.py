"""Batches: barriers whose members are messages, which a worker resolves as they end."""

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from hashlib import sha256
from itertools import islice, pairwise
from typing import Any

from . import _barrier, _values
from ._barrier import COMMAND_MEMBERS_MAX, MEMBERS_MAX
from ._barrier_read import find
from ._drivers import Database, writable
from ._errors import BarrierRefused, InvalidInput
from ._message import BATCH_HEADER, Message
from ._outbox import build_from, insert, insert_once, is_duplicate, lock_for_writing
from ._spans import sending
from ._values import Identifier


async def fan_out(
    connection: Any, /, id: Identifier, messages: Iterable[Mapping[str, Any]], **options: Any
) -> list[str]:
    """Creates a barrier with a member for each message, sends the messages and returns their ids.

    Each message is a mapping of `send`'s arguments. The options are those of `create`, except `tenant`.
    """
    if options.get("tenant"):
        raise InvalidInput("a batch cannot have a tenant")
    members = _members(id, messages)
    names = _barrier.member_names(member.id for member in members)
    db = await writable(connection)
    async with _all_or_nothing(db):
        if db.dialect == "postgres":
            strict = {**options, "strict": True}
            created = await _barrier.create(connection, id, names, **strict, _nests_existing=False)
            _refuse_existing(id, created and created.existing)
        else:
            await _create_by_commands(connection, db, id, names, options)
        with sending(db, members):
            await insert(db, *members)
    return names


async def add(connection: Any, /, id: Identifier, messages: Iterable[Mapping[str, Any]]) -> list[str]:
    """Sends further members of a batch, and returns their ids.

    Call it in a member's handler, or before the batch is sealed, so that it cannot finish in between.
    """
    members = _members(id, messages)
    names = _barrier.member_names(member.id for member in members)
    db = await writable(connection)
    async with _all_or_nothing(db):
        await _barrier.extend(db, "add", id, names)
        with sending(db, members):
            await insert(db, *members)
    return names


async def add_once(connection: Any, /, id: Identifier, messages: Iterable[Mapping[str, Any]]) -> list[str]:
    """Like `add`, but leaves out each message whose id is in use. Returns the ids of the others."""
    by_id: dict[str, Message] = {}
    for member in _members(id, messages):
        by_id.setdefault(member.id, member)

    db = await writable(connection)
    # On PostgreSQL, a missing batch is refused before a message is written.
    await _barrier.extend(db, "add", id, [])

    # Two calls would deadlock if they inserted the same ids in different orders.
    # The messages of one key must keep their order, so on PostgreSQL calls with such messages take turns.
    members = sorted(by_id.values(), key=lambda member: (member.key or "", "" if member.key else member.id))
    if db.dialect == "postgres" and any(left.key and left.key == right.key for left, right in pairwise(members)):
        lock = "SELECT 1 FROM pg_advisory_xact_lock(hashtextextended(CAST(? AS text), 0))"
        await db.query(lock, f"{BATCH_HEADER}:{id}")

    with sending(db, members):
        sent = {member.id for member in members if await insert_once(db, member)}
    names = [name for name in by_id if name in sent]
    await _barrier.extend(db, "add", id, names)
    return names


@asynccontextmanager
async def _all_or_nothing(db: Database) -> AsyncIterator[None]:
    """MySQL and SQLite undo only the statement that failed, so the caller could commit a part of a batch."""
    if db.dialect == "postgres":
        yield
        return
    # The write begins SQLite's transaction. Outside one, releasing the savepoint would commit.
    await lock_for_writing(db)
    await db.execute("SAVEPOINT sendoff_batch")
    try:
        yield
    except Exception:
        # The error may have ended the whole transaction.
        with suppress(Exception):
            await db.execute("ROLLBACK TO SAVEPOINT sendoff_batch")
        raise
    await db.execute("RELEASE SAVEPOINT sendoff_batch")


async def _create_by_commands(
    connection: Any, db: Database, id: Identifier, names: list[str], options: dict[str, Any]
) -> None:
    _refuse_existing(id, await find(db, id, ""))
    first, rest = names[:COMMAND_MEMBERS_MAX], names[COMMAND_MEMBERS_MAX:]
    # The first command may have fewer members than `at_least`.
    seals_later = (
        bool(rest) and options.get("sealed", True) is True and options.get("at_least") in range(len(names) + 1)
    )
    plan = options | {"sealed": False} if seals_later else options
    # Until the relay has applied it, the command's id shows that the barrier exists.
    command_id = "batch-" + sha256(_values.name("barrier id", id).encode()).hexdigest()
    try:
        await _barrier.create(connection, id, first, **plan, _command_id=command_id)
    except Exception as error:
        _refuse_existing(id, is_duplicate(db, error))
        raise
    await _barrier.extend(db, "add", id, rest)
    if seals_later:
        await _barrier.seal(connection, id)


def _refuse_existing(id: Identifier, existing: object) -> None:
    if existing:
        raise BarrierRefused(f"barrier {str(id)!r}: it already exists", "conflict") from None


def _members(id: Identifier, messages: Iterable[Mapping[str, Any]]) -> list[Message]:
    header = {BATCH_HEADER: _values.name("barrier id", id)}
    given = list(islice(messages, MEMBERS_MAX + 1))
    if len(given) > MEMBERS_MAX:
        raise InvalidInput(f"a batch has at most {MEMBERS_MAX} messages", "too_large")
    return [replace(message, headers={**message.headers, **header}) for message in map(build_from, given)]


async def keep_result(db: Database, subscriber: str, member: Message, result: str) -> None:
    row = f"INTO {db.name('barrier_result')} VALUES (?, ?, ?, ?)"
    sql = f"INSERT {row} ON CONFLICT DO NOTHING" if db.dialect == "postgres" else f"REPLACE {row}"
    await db.execute(sql, member.headers[BATCH_HEADER], member.id, subscriber, result)
