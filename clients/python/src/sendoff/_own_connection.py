"""Takes a connection from a pool, and makes sure that it carries no transaction of the caller."""

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

from ._drivers import database, package_names, resolve
from ._errors import InvalidInput
from ._once import entering, entering_async
from ._routing import session_binds
from ._worker import pools
from ._worker.nesting import is_inside_transaction

_IN_USE = "send_in_own_transaction got a connection that is already in a transaction; use send to join that transaction"


async def own_connection(pool: Any, stack: AsyncExitStack, is_async: bool) -> Any:
    connection = pool if _is_django(pool) else await _open(pool, stack, is_async)
    if await _is_in_use(connection):
        raise InvalidInput(_IN_USE)
    return connection


async def _open(pool: Any, stack: AsyncExitStack, is_async: bool) -> Any:
    connect = _connector(pool)
    if await _shares_transaction(pools.owner(pool)):
        raise InvalidInput(_IN_USE)
    opened = connect()
    if is_async and not hasattr(opened, "__aenter__"):
        opened = await resolve(opened)
    if not is_async and hasattr(opened, "__aenter__") and not hasattr(opened, "__enter__"):
        raise InvalidInput("the pool is asynchronous; use sendoff.aio.send_in_own_transaction")
    # Leaving a connection's `with` block would end the caller's transaction, so look before entering it.
    is_in_use = False
    # This fails for anything that becomes a connection only when it is entered.
    with suppress(Exception):
        is_in_use = await _is_in_use(opened)
    if is_in_use:
        raise InvalidInput(_IN_USE)
    enter = entering_async(lambda: opened) if is_async else entering(lambda: opened, "sendoff.aio")
    return await enter(stack)


def _connector(pool: Any) -> Callable[[], Any]:
    if getattr(pool, "__name__", None) == "begin" and "sqlalchemy" in package_names(getattr(pool, "__self__", None)):
        # The transaction that this method begins would look like the caller's.
        pool = pool.__self__
    # A scoped session would return the caller's own session.
    pool = getattr(pool, "session_factory", pool)
    if "sqlalchemy" in package_names(pool) and hasattr(pool, "in_transaction"):
        raise InvalidInput(f"expected a pool, an engine or a sessionmaker, not {type(pool).__name__}")
    return pools.connector(pool)


def _is_django(connection: Any) -> bool:
    return "django" in package_names(connection) and hasattr(connection, "vendor")


async def _is_in_use(connection: Any) -> bool:
    if _is_django(connection) and connection.atomic_blocks:
        # Like `atomic(durable=True)`, ignore the blocks that a TestCase puts around each test.
        return not connection.atomic_blocks[-1]._from_testcase
    if "sqlalchemy" in package_names(connection):
        return await is_inside_transaction(connection) or any(
            [await _shares_transaction(bind) for bind in _binds(connection)]
        )
    return await is_inside_transaction(connection) and not await _is_idle_sqlite(connection)


def _binds(connection: Any) -> set[Any]:
    from sqlalchemy.exc import UnboundExecutionError

    session = getattr(connection, "sync_session", connection)
    with suppress(UnboundExecutionError):
        return {session.get_bind() if hasattr(session, "get_bind") else connection.engine}
    return session_binds(session)


async def _shares_transaction(bind: Any) -> bool:
    """Whether a SQLAlchemy engine or connection would put a new user into an open transaction."""
    if "sqlalchemy" not in package_names(bind):
        return False
    from sqlalchemy.pool import SingletonThreadPool, StaticPool

    if hasattr(bind, "in_transaction"):
        return bool(bind.in_transaction())
    # These pools lend one connection many times over. Returning it could roll back, so look without taking it.
    pool: Any = getattr(bind, "pool", None)
    record = None
    if isinstance(pool, StaticPool):
        record = vars(pool).get("connection")
    elif isinstance(pool, SingletonThreadPool) and hasattr(pool._conn, "current"):
        record = pool._conn.current()
    return bool(record and record.dbapi_connection and await _is_in_use(record.driver_connection))


async def _is_idle_sqlite(connection: Any) -> bool:
    """With `autocommit=False`, sqlite3 always has a transaction. It is the caller's only once it has been used."""
    if "aiosqlite" in package_names(connection):
        mode = await connection._execute(getattr, connection._conn, "autocommit", None)
    else:
        mode = getattr(connection, "autocommit", None) if "sqlite3" in package_names(connection) else None
    if mode is False:
        # SQLite refuses this statement once the transaction has read or written.
        with suppress(Exception):
            await (await database(connection)).query("PRAGMA wal_checkpoint")
            return True
    return False
