"""Works inside a transaction that belongs to the caller."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from .._drivers import Database, database, mysql_code, package_names, resolve

_MYSQL_TRANSACTION_IN_PROGRESS = 1568


async def is_inside_transaction(connection: Any) -> bool:
    """Whether a transaction has begun. `Database.in_transaction` is also true if the next write would begin one."""
    packages = package_names(connection)
    if "sqlalchemy" in packages:
        session = connection() if hasattr(connection, "session_factory") else connection
        # Tests often bind a session to a connection whose transaction they roll back.
        owners = (session, getattr(session, "bind", None))
        return any(owner.in_transaction() for owner in owners if hasattr(owner, "in_transaction"))  # type: ignore[union-attr]
    db = await database(connection)
    if "django" in packages:
        return not connection.get_autocommit()
    if "asyncpg" in packages:
        return bool(connection.is_in_transaction())
    if db.dialect == "sqlite":
        return bool(connection.in_transaction)
    if db.dialect == "postgres":
        return bool(connection.info.transaction_status if hasattr(connection, "info") else connection._in_transaction)
    try:
        await db.execute("SET TRANSACTION READ WRITE")
    except Exception as error:
        if mysql_code(error) != _MYSQL_TRANSACTION_IN_PROGRESS:
            raise
        return True
    return False


@asynccontextmanager
async def savepoint(db: Database) -> AsyncIterator[None]:
    """Undoes the block's work on an exception. Django and SQLAlchemy must know of it, to restore their own state."""
    # Outside a transaction, releasing SQLite's savepoint would commit.
    await db.require_transaction()
    if "django" in package_names(db.connection):
        from django.db.transaction import atomic

        with atomic(using=db.connection.alias):
            yield
        return
    nested = await resolve(db.connection.begin_nested()) if hasattr(db.connection, "begin_nested") else None
    if nested is None:
        await db.execute("SAVEPOINT sendoff_nested")
    try:
        yield
    except BaseException:
        # The first error says more than one about a broken connection.
        with suppress(Exception):
            await resolve(nested.rollback() if nested else db.execute("ROLLBACK TO SAVEPOINT sendoff_nested"))
        raise
    await resolve(nested.commit() if nested else db.execute("RELEASE SAVEPOINT sendoff_nested"))
