"""Sends in the caller's transaction."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from itertools import chain
from typing import Any, Never

from . import _hints, _values
from ._drivers import Database, Row, mysql_code, writable
from ._errors import InvalidInput
from ._message import UNSET, Message, build
from ._spans import sending
from ._values import EPOCH, MICROSECOND, Identifier

NOW = {
    "postgres": "clock_timestamp()",
    "mysql": "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
    "sqlite": "round((julianday('now') - 2440587.5) * 86400000) * 1000",
}
_DEFAULTS = {"json": UNSET, **dict.fromkeys(("key", "body", "headers", "id", "source", "due_at", "delay"))}
# SQLite and asyncpg take 32,766 parameters, and a row has 7.
_ROWS_MAX = 32766 // 7
# MariaDB's packets have 16 MiB by default and PostgreSQL's 1 GiB, and encoding makes a body longer.
_STATEMENT_BYTES_MAX = {"mysql": 10 << 20, "postgres": 256 << 20, "sqlite": 256 << 20}
_MYSQL_DUPLICATE = 1062
_DUPLICATE = {"postgres": "message_key_pkey", "sqlite": "sendoff_message_key.id"}


async def send(
    connection: Any,
    /,
    topic: str,
    *misplaced: Never,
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

    - `key` is the ordering key: a `str`, `int` or `UUID`.
    - `json` is a value, sent as `application/json`. Dates, times, `UUID` and `Decimal` become strings. Dataclasses and
      Pydantic 2 models become objects, and enums their values. A model is sent under its aliases, without computed
      fields. A `SecretStr` is refused unless it has a serializer, because it would arrive masked.
    - `body` is `bytes` or `str`, instead of `json`.
    - `headers` is a mapping of strings. The active OpenTelemetry span is added as `traceparent` unless there is one.
    - `id` and `source` are unique together. The id defaults to a UUIDv7; repeating one raises the driver's integrity
      error.
    - `due_at` or `delay` sets the earliest publish time: a `datetime` with a time zone, or a `timedelta` from now by
      the application's clock.
    """
    refuse_positional_payload(misplaced)
    due_at = _values.due_time(due_at, delay)
    message = build(topic, key=key, json=json, body=body, headers=headers, id=id, source=source, due_at=due_at)
    db = await writable(connection)
    with sending(db, [message]):
        await insert(db, message)
    return message.id


def refuse_positional_payload(misplaced: tuple[object, ...]) -> None:
    """Python's own error would only count the arguments."""
    if misplaced:
        raise TypeError(
            "pass the payload by keyword, as json=... or body=...; no positional argument follows the topic"
        )


async def send_all(connection: Any, /, messages: Iterable[Mapping[str, Any]]) -> list[str]:
    """Sends messages in order with one statement, and returns their ids. Each is a mapping of `send`'s arguments."""
    built = [build_from(arguments) for arguments in messages]
    db = await writable(connection)
    with sending(db, built):
        await insert(db, *built)
    return [message.id for message in built]


def build_from(arguments: Mapping[str, Any]) -> Message:
    if not isinstance(arguments, Mapping) or "topic" not in arguments:
        raise InvalidInput("each message must be a mapping with a topic")
    if unknown := arguments.keys() - {"topic", *_DEFAULTS}:
        raise InvalidInput(f"a message has no option {unknown.pop()!r}")
    options = {**_DEFAULTS, **arguments}
    options["due_at"] = _values.due_time(options["due_at"], options.pop("delay"))
    return build(**options)


async def send_once(
    connection: Any,
    /,
    topic: str,
    *misplaced: Never,
    id: Identifier,
    key: Identifier | None = None,
    json: Any = UNSET,
    body: bytes | str | None = None,
    headers: Mapping[str, str] | None = None,
    source: str | None = None,
    due_at: datetime | None = None,
    delay: timedelta | None = None,
) -> bool:
    """Like `send`, but returns false if the source has already used this id. The transaction stays usable."""
    refuse_positional_payload(misplaced)
    id, due_at = _values.name("id", id), _values.due_time(due_at, delay)
    message = build(topic, key=key, json=json, body=body, headers=headers, id=id, source=source, due_at=due_at)
    db = await writable(connection)
    with sending(db, [message]):
        return await insert_once(db, message)


async def insert_once(db: Database, message: Message) -> bool:
    # The other databases undo only the statement that failed.
    needs_savepoint = db.dialect == "postgres"
    if needs_savepoint:
        await db.execute("SAVEPOINT sendoff_once")
    try:
        await insert(db, message)
        if needs_savepoint:
            await db.execute("RELEASE sendoff_once")
    except Exception as error:
        if not is_duplicate(db, error):
            raise
        if needs_savepoint:
            await db.execute("ROLLBACK TO sendoff_once")
            await db.execute("RELEASE sendoff_once")
        return False
    return True


def is_duplicate(db: Database, error: Exception) -> bool:
    if db.dialect == "mysql":
        return mysql_code(error) == _MYSQL_DUPLICATE
    # Every driver and language names the constraint. Later lines may quote the message.
    return _DUPLICATE[db.dialect] in str(error).partition("\n")[0]


async def insert(db: Database, *messages: Message) -> None:
    if db.dialect == "postgres":
        # Text parameters bypass any JSON or time codec that the application has registered.
        key, marks = "key", "(?, ?, ?, ?, CAST(CAST(? AS text) AS jsonb), ?, CAST(CAST(? AS text) AS timestamptz))"
    else:
        key, marks = "`key`", "(?, ?, ?, ?, ?, ?, ?)"
    start = f"INSERT INTO {db.name('outbox')} (id, source, topic, {key}, headers, body, due_at) VALUES "
    for rows in _statements(db, [_row(db, message) for message in messages]):
        await db.execute(start + ", ".join([marks] * len(rows)), *chain.from_iterable(rows))
    _hints.announce()


def _row(db: Database, message: Message) -> Row:
    due_at: str | int | None = None
    if message.due_at:
        due_at = message.due_at.isoformat() if db.dialect == "postgres" else (message.due_at - EPOCH) // MICROSECOND
    headers = _values.to_json("headers", message.headers)
    return message.id, message.source, message.topic, message.key, headers, message.body, due_at


def _statements(db: Database, rows: list[Row]) -> Iterator[list[Row]]:
    group: list[Row] = []
    total = 0
    for row in rows:
        size = sum(len(v.encode() if isinstance(v, str) else v) for v in row if isinstance(v, str | bytes))
        if group and (len(group) == _ROWS_MAX or total + size > _STATEMENT_BYTES_MAX[db.dialect]):
            yield group
            group, total = [], 0
        group.append(row)
        total += size
    if group:
        yield group


async def lock_for_writing(db: Database) -> None:
    """A SQLite transaction that begins with a read cannot wait for the write lock."""
    if db.dialect == "sqlite":
        await db.execute("DELETE FROM sendoff_outbox WHERE 0")
