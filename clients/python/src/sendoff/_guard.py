"""Keeps a retry from repeating writes if a transaction ends inside a handler, as by COMMIT, ROLLBACK or MySQL's DDL."""

import re
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress

from ._claims import Claims, check_claims
from ._drivers import Database
from ._errors import NotInTransaction, Reject, SendoffError, causes, sqlstate
from ._inbox import record
from ._message import Message

# PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback.
_FORBID_COMMIT = (
    "DECLARE sendoff_handler CURSOR WITH HOLD FOR "
    "SELECT current_setting('a Sendoff handler must not run COMMIT, so its transaction was rolled back')"
)
_SAVEPOINT = "SAVEPOINT sendoff_handler"
_NO_ACTIVE_TRANSACTION = "25P01"
_RECORD = "WHERE consumer = ? AND source = ? AND id = ?"
_CONSUMER_BYTES_MAX = 255
# The errors with which a database rolls a transaction back by itself.
_ROLLBACK_ERROR = re.compile(
    "must not run COMMIT|Deadlock found|Record has changed|Lock wait timeout|disk is full|disk I/O error|interrupted"
)

_ROLLED_BACK = "the handler's transaction was rolled back, as after an ignored database error or a lost connection"
_WROTE_ALONE = (
    "the handler ended its transaction, so its later writes may have committed; check them, and requeue the message"
)
_COMMITTED_EARLIER = (
    "an earlier attempt may have committed some of its writes; "
    "check them, and requeue the message or delete its inbox row for the consumer "
)


def guard(db: Database, consumer: str, message: Message, claims: Claims) -> AbstractAsyncContextManager[None]:
    """Use it once the message is admitted. Raises if a commit would lack the handler's work, or a claim is lost."""
    return _forbid_commit(db, claims) if db.dialect == "postgres" else _mark_running(db, consumer, message, claims)


@asynccontextmanager
async def _forbid_commit(db: Database, claims: Claims) -> AsyncIterator[None]:
    await db.execute(_FORBID_COMMIT)

    try:
        yield
        await _allow_commit(db, claims)
    except Exception as error:
        if _may_have_gone_on(error) and await _commits_each_statement(db):
            raise Reject(_WROTE_ALONE) from error
        raise


async def _allow_commit(db: Database, claims: Claims) -> None:
    try:
        await check_claims(db, claims, after="CLOSE sendoff_handler")
    except SendoffError:
        raise
    except Exception as error:
        raise NotInTransaction(_ROLLED_BACK) from error


async def _commits_each_statement(db: Database) -> bool:
    """This asks the server, because psycopg2 does not notice a ROLLBACK statement."""
    try:
        await db.execute(_SAVEPOINT)
    except Exception as error:  # noqa: BLE001
        return any(sqlstate(cause) == _NO_ACTIVE_TRANSACTION for cause in causes(error))
    return False


@asynccontextmanager
async def _mark_running(db: Database, consumer: str, message: Message, claims: Claims) -> AsyncIterator[None]:
    """MySQL and SQLite cannot refuse a commit, so a marker replaces the record meanwhile. Its key stays locked.

    An early commit stores the marker, and an attempt that finds it refuses the message.
    """
    marker = f"_running.{consumer}".encode()[:_CONSUMER_BYTES_MAX].decode(errors="ignore")
    key = (message.source, message.id)

    if not await record(db, marker, *key):
        raise Reject(_COMMITTED_EARLIER + marker)
    await db.execute(f"DELETE FROM sendoff_inbox {_RECORD}", consumer, *key)

    try:
        yield
        if await db.execute(f"UPDATE sendoff_inbox SET consumer = ? {_RECORD}", consumer, marker, *key) != 1:
            raise NotInTransaction(_ROLLED_BACK)
    except Exception as error:
        # After a rollback, this commits by itself exactly if the handler's later writes did.
        if _may_have_gone_on(error):
            with suppress(Exception):
                await record(db, marker, *key)
        raise

    if db.dialect == "sqlite":
        # After an early commit, this begins the transaction that COMMIT needs.
        await db.execute(_SAVEPOINT)
    await check_claims(db, claims)


def _may_have_gone_on(error: Exception) -> bool:
    """A handler that passes on the error of a rollback has written nothing after it."""
    # An application's exception may fail to print.
    with suppress(Exception):
        return not any(_ROLLBACK_ERROR.search(str(cause)) for cause in causes(error))
    return True
