"""Notices a transaction that ends inside a handler, as by a COMMIT statement, DDL on MySQL or an ignored deadlock."""

import secrets
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress

from ._claims import Claims, check_claims
from ._drivers import Database
from ._errors import NotInTransaction, SendoffError
from ._log import log
from ._message import Message

# PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback.
_FORBID_COMMIT = (
    "DECLARE sendoff_handler CURSOR WITH HOLD FOR "
    "SELECT current_setting('a Sendoff handler must not run COMMIT, so its transaction was rolled back')"
)
_SAVEPOINT = "SAVEPOINT sendoff_handler"
_RECORD = "WHERE consumer = ? AND source = ? AND id = ?"
_RENAME = f"UPDATE sendoff_inbox SET consumer = ? {_RECORD}"
_ROLLED_BACK = "the handler's transaction was rolled back, as after an ignored database error or a lost connection"
_COMMITTED = "consumer %s committed inside its handler for message %r from %r, as COMMIT, DDL or executescript() does"


def guard(db: Database, consumer: str, message: Message, claims: Claims) -> AbstractAsyncContextManager[None]:
    """Use it once the message is admitted. Raises if a commit would lack the handler's work, or a claim is lost."""
    return _forbid_commit(db, claims) if db.dialect == "postgres" else _hide_record(db, consumer, message, claims)


@asynccontextmanager
async def _forbid_commit(db: Database, claims: Claims) -> AsyncIterator[None]:
    await db.execute(_FORBID_COMMIT)
    yield
    try:
        await check_claims(db, claims, after="CLOSE sendoff_handler")
    except SendoffError:
        raise
    except Exception as error:
        raise NotInTransaction(_ROLLED_BACK) from error


@asynccontextmanager
async def _hide_record(db: Database, consumer: str, message: Message, claims: Claims) -> AsyncIterator[None]:
    """MySQL and SQLite cannot refuse a commit, so the record has another name meanwhile. Its key stays locked."""
    running, key = f"_running.{secrets.token_hex(16)}", (message.source, message.id)
    names = (consumer, message.id, message.source)
    await db.execute(_RENAME, running, consumer, *key)
    await db.execute(_SAVEPOINT)
    try:
        yield
    except Exception:
        with suppress(Exception):
            if await _has_ended(db) and await db.query(f"SELECT 1 FROM sendoff_inbox {_RECORD}", running, *key):
                log.error(f"{_COMMITTED}, and then failed; a retry would repeat the committed work", *names)
        raise
    has_ended = await _has_ended(db)
    if await db.execute(_RENAME, consumer, running, *key) != 1:
        raise NotInTransaction(_ROLLED_BACK)
    if has_ended:
        log.error(f"{_COMMITTED}; a crash there would repeat the committed work", *names)
    await check_claims(db, claims)


async def _has_ended(db: Database) -> bool:
    with suppress(Exception):
        await db.execute(f"RELEASE {_SAVEPOINT}")
        return False
    # SQLite refuses a COMMIT or ROLLBACK outside a transaction, and this begins one if necessary.
    await db.execute(_SAVEPOINT)
    return True
