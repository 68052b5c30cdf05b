"""Sends for code that has no transaction."""

import asyncio
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any, Never, TypedDict, Unpack

from ._drivers import database, run
from ._errors import SendoffError
from ._once import StrictStack
from ._outbox import build_from, insert, refuse_positional_payload
from ._own_connection import own_connection
from ._spans import sending
from ._values import Identifier

_WAIT_SECONDS_MAX = 30
_LIMIT_LOCK_WAITS = (
    f"SELECT set_config('lock_timeout', '{_WAIT_SECONDS_MAX}s', true) WHERE current_setting('lock_timeout') = '0'"
)
# With a lock timeout, the commit would wake no relay.
_UNLIMIT_LOCK_WAITS = "SET LOCAL lock_timeout = 0"


class SendOptions(TypedDict, total=False):
    key: Identifier | None
    json: Any
    body: bytes | str | None
    headers: Mapping[str, str] | None
    id: Identifier | None
    source: str | None
    due_at: datetime | None
    delay: timedelta | None


def send_in_own_transaction(pool: Any, /, topic: str, *misplaced: Never, **options: Unpack[SendOptions]) -> str:
    """Begins a transaction, sends a message and commits. Returns the message's id.

    `pool` is what a `Worker` takes, or Django's connection. The message does not roll back with your other writes.

    If you have a transaction open, the result depends on `pool`:

    - With a pool, an engine, a `sessionmaker` or a function that opens a connection, the call uses another connection.
    - With a scoped session, such as Flask's `db.session`, the call uses another session.
    - With Django's `connection`, the call raises `InvalidInput`, also under `ATOMIC_REQUESTS`. As with
      `atomic(durable=True)`, a `TestCase`'s own transaction does not count.
    - With a function or pool that returns your own connection, such as SQLAlchemy's `StaticPool`, the call raises
      `InvalidInput`.

    If you hold the pool's last connection or SQLite's write lock, the call fails at the pool's or driver's timeout. In
    `sendoff.aio`, it also fails after 30 s, with the code `busy`.
    """
    refuse_positional_payload(misplaced)
    return run(_send(pool, topic, options, is_async=False))


async def async_send_in_own_transaction(
    pool: Any, /, topic: str, *misplaced: Never, **options: Unpack[SendOptions]
) -> str:
    """The asynchronous version of `sendoff.send_in_own_transaction`."""
    refuse_positional_payload(misplaced)
    try:
        # The pools of asyncpg and aiomysql would wait for the caller's connection forever.
        return await asyncio.wait_for(_send(pool, topic, options, is_async=True), _WAIT_SECONDS_MAX)
    except TimeoutError as error:
        raise SendoffError(
            "send_in_own_transaction timed out; if the caller holds a connection or a transaction, use send", "busy"
        ) from error


async def _send(pool: Any, topic: str, options: SendOptions, is_async: bool) -> str:
    message = build_from({"topic": topic, **options})
    async with StrictStack() as stack:
        db = await database(await own_connection(pool, stack, is_async))
        with sending(db, [message]):
            async with db.transaction():
                # The caller's open transaction may have sent the same id. The other databases limit that wait.
                may_wait = db.dialect == "postgres" and options.get("id") is not None
                has_set_limit = may_wait and await db.query(_LIMIT_LOCK_WAITS)
                await insert(db, message)
                if has_set_limit:
                    await db.execute(_UNLIMIT_LOCK_WAITS)
    return message.id
