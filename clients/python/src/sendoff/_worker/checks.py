"""The worker's own checks of a connection. They never commit the application's session, whose listeners would run."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from typing import Any

from .._drivers import Database, database, resolve


@asynccontextmanager
async def checking(db: Database) -> AsyncIterator[None]:
    """Encloses the statements of a check."""
    if hasattr(db.connection, "autoflush"):
        try:
            yield
        finally:
            await resolve(db.connection.close())
    else:
        # On SQLite, a transaction would wait for the write lock.
        async with nullcontext() if db.dialect == "sqlite" else db.transaction():
            yield


async def is_disconnected(db: Database) -> bool:
    """Call it after the rollback."""
    if db.dialect == "sqlite":
        return False

    try:
        async with AsyncExitStack() as stack:
            connection: Any = getattr(db, "bound", db.connection)
            if connection is not db.connection and connection.closed:
                # The session has returned its connection to the pool.
                connection = await resolve(connection.engine.connect())
                stack.push_async_callback(lambda: resolve(connection.close()))

            # A session may be bound to a connection whose transaction is the application's.
            is_borrowed = connection is not db.connection and connection.in_transaction()
            db = await database(connection)
            async with nullcontext() if is_borrowed else checking(db):
                await db.query("SELECT 1")
    except Exception:  # noqa: BLE001
        return True
    return False
