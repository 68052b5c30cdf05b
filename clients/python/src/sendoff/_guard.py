"""Keeps a retry from repeating writes if a transaction ends inside a handler, as by COMMIT, ROLLBACK or MySQL's DDL."""

import re
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress

from ._claims import Claims, check_claims
from ._drivers import Database, Dialect, package_names
from ._errors import NotInTransaction, Reject, SendoffError, has_sqlstate, members
from ._inbox import record
from ._message import Message

# PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback.
_FORBID_COMMIT = (
    "DECLARE sendoff_handler CURSOR WITH HOLD FOR "
    "SELECT current_setting('a Sendoff handler must not run COMMIT, so its transaction was rolled back')"
)
_ALLOW_COMMIT = "CLOSE sendoff_handler"
_SAVEPOINT = "SAVEPOINT sendoff_handler"
_NO_SUCH_CURSOR = "34000"
_RECORD = "WHERE consumer = ? AND source = ? AND id = ?"
_CONSUMER_BYTES_MAX = 255
_CHAINED_ERRORS_MAX = 256
# The errors with which a database rolls a transaction back by itself.
_MYSQL_ROLLBACK_ERROR = re.compile("Deadlock found|Record has changed|Lock wait timeout")
_SQLITE_ROLLBACK_ERROR = re.compile("disk is full|disk I/O error|interrupted")

_ROLLED_BACK = "the handler's transaction was rolled back, as after an ignored database error or a lost connection"
_WROTE_ALONE = (
    "the handler ended its transaction, so its later writes may have committed; check them, and requeue the message"
)
_COMMITTED_EARLIER = "an earlier attempt may have committed some of its writes; check them, and requeue the message"
_OR_DELETE_MARKER = " or delete its inbox row for the consumer "


def guard(
    db: Database, consumer: str, message: Message, claims: Claims, may_stand_in: bool
) -> AbstractAsyncContextManager[None]:
    """Use it once the message is admitted. Raises if a commit would lack the handler's work, or a claim is lost."""
    has_called_rollback = _watch_rollback_calls(db, may_stand_in)
    if db.dialect == "postgres":
        return _forbid_commit(db, claims, has_called_rollback)
    return _mark_running(db, consumer, message, claims, has_called_rollback)


@asynccontextmanager
async def _forbid_commit(db: Database, claims: Claims, has_called_rollback: Callable[[], bool]) -> AsyncIterator[None]:
    await db.execute(_FORBID_COMMIT)

    try:
        yield
    except Exception as error:
        # The error of a refused commit is not trusted, because a `finally` block may have written after it.
        if await _has_lost_cursor(db) and not has_called_rollback():
            raise _final_rejection(_WROTE_ALONE) from error
        raise

    try:
        await check_claims(db, claims, after=_ALLOW_COMMIT)
    except SendoffError:
        raise
    except Exception as error:
        if db.has_lost_savepoint or has_sqlstate(error, _NO_SUCH_CURSOR):
            raise _final_rejection(_WROTE_ALONE) from error
        raise NotInTransaction(_ROLLED_BACK) from error


async def _has_lost_cursor(db: Database) -> bool:
    try:
        await db.execute(_ALLOW_COMMIT)
    except Exception as error:  # noqa: BLE001
        return db.has_lost_savepoint or has_sqlstate(error, _NO_SUCH_CURSOR)
    return False


@asynccontextmanager
async def _mark_running(
    db: Database, consumer: str, message: Message, claims: Claims, has_called_rollback: Callable[[], bool]
) -> AsyncIterator[None]:
    """MySQL and SQLite cannot refuse a commit, so a marker replaces the record meanwhile. Its key stays locked.

    An early commit stores the marker, and an attempt that finds it refuses the message.
    """
    marker = f"_running.{consumer}".encode()[:_CONSUMER_BYTES_MAX].decode(errors="ignore")
    key = (message.source, message.id)

    if not await record(db, marker, *key):
        raise Reject(_COMMITTED_EARLIER + _OR_DELETE_MARKER + marker)
    await db.execute(f"DELETE FROM sendoff_inbox {_RECORD}", consumer, *key)

    is_known_to_have_ended = False
    try:
        yield
        if await db.execute(f"UPDATE sendoff_inbox SET consumer = ? {_RECORD}", consumer, marker, *key) != 1:
            # The insert below cannot be trusted to show this too, because it can deadlock with another attempt's.
            is_known_to_have_ended = True
            raise NotInTransaction(_ROLLED_BACK)
    except Exception as error:
        has_lost_marker = not _passes_on_rollback(error, db.dialect) and await _has_lost_marker(db, marker, message)
        if is_known_to_have_ended or (has_lost_marker and not has_called_rollback()):
            if db.dialect == "sqlite":
                # With `autocommit=False`, sqlite3's rollback would fail outside a transaction, and hide the rejection.
                await db.execute(_SAVEPOINT)
            raise _final_rejection(_WROTE_ALONE + _OR_DELETE_MARKER + marker) from error
        raise

    if db.dialect == "sqlite":
        # After an early commit, this begins the transaction that COMMIT needs.
        await db.execute(_SAVEPOINT)
    await check_claims(db, claims)


async def _has_lost_marker(db: Database, marker: str, message: Message) -> bool:
    """Inserts the marker again, which adds a row only after a rollback."""
    with suppress(Exception):
        return await record(db, marker, message.source, message.id)
    return False


def _passes_on_rollback(raised: BaseException, dialect: Dialect) -> bool:
    """A handler that passes on the error of a rollback has written nothing after it."""
    pending = deque([raised])
    seen_ids: set[int] = set()

    while pending and len(seen_ids) < _CHAINED_ERRORS_MAX:
        error = pending.popleft()
        if id(error) in seen_ids:
            continue
        seen_ids.add(id(error))

        if _is_rollback_error(error, dialect):
            return True

        # After a deadlock, a rollback to a savepoint fails too, and its error has the deadlock only as its context.
        pending.extend(inner for inner in (error.__cause__, error.__context__, *members(error)) if inner is not None)
    return False


def _is_rollback_error(error: BaseException, dialect: Dialect) -> bool:
    # An application's exception may fail to print.
    with suppress(Exception):
        if dialect == "sqlite":
            # SQLite's words are so common that an application's own error may have them too.
            return "sqlite3" in package_names(error) and bool(_SQLITE_ROLLBACK_ERROR.search(str(error)))
        return bool(_MYSQL_ROLLBACK_ERROR.search(str(error)))
    return False


def _watch_rollback_calls(db: Database, may_stand_in: bool) -> Callable[[], bool]:
    """Some calls of `rollback` cannot be deferred. A handler that makes one and then raises is still retried.

    The returned function tells whether such a call may have ended the transaction. Call it after a further statement.
    """
    if hasattr(db, "bound"):
        # A session that the handler opens on a SQLAlchemy connection rolls that connection's transaction back.
        connection = getattr(db.bound, "sync_connection", db.bound)
        guarded = connection.get_transaction()
        return lambda: connection.get_transaction() is not guarded

    packages = package_names(db.connection)
    if "psycopg2" in packages:
        # It begins a new transaction after its own `rollback`, but does not notice a ROLLBACK statement.
        return lambda: bool(db.connection.info.transaction_status)
    return lambda: "sqlite3" in packages and not may_stand_in and db.connection.in_transaction


def _final_rejection(reason: str) -> Reject:
    rejection = Reject(reason)
    rejection._is_final = True
    return rejection
