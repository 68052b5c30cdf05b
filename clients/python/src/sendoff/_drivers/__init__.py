"""One interface to every driver's connection. It imports no driver that the application has not."""

from typing import Any

from .._errors import InvalidInput
from .asyncpg import Asyncpg
from .base import Database, Dialect, Isolation, Row, decode, dialect_named, mysql_code, package_names
from .coroutines import blocking, check_synchronous, is_asynchronous, resolve, run
from .django import Django
from .psycopg import Psycopg
from .sqlalchemy import SqlAlchemy, session_connection

__all__ = [
    "DB_API_PACKAGES",
    "Database",
    "Dialect",
    "Isolation",
    "Row",
    "blocking",
    "check_synchronous",
    "database",
    "decode",
    "is_asynchronous",
    "mysql_code",
    "package_names",
    "resolve",
    "run",
    "session_connection",
    "writable",
]

DB_API_PACKAGES: dict[str, Dialect] = {
    "psycopg": "postgres",
    "psycopg2": "postgres",
    "pg8000": "postgres",
    "pymysql": "mysql",
    "MySQLdb": "mysql",
    "mysql": "mysql",
    "aiomysql": "mysql",
    "sqlite3": "sqlite",
    "aiosqlite": "sqlite",
}


async def database(connection: Any) -> Database:
    for package in package_names(connection):
        if package == "django" and hasattr(connection, "vendor"):
            return Django(connection, dialect_named(connection.vendor))
        if package == "sqlalchemy" and (hasattr(connection, "exec_driver_sql") or hasattr(connection, "autoflush")):
            return await SqlAlchemy.open(connection)
        if package == "asyncpg" and hasattr(connection, "is_in_transaction"):
            return Asyncpg(connection, "postgres")
        if package in DB_API_PACKAGES and hasattr(connection, "cursor") and hasattr(connection, "commit"):
            return (Psycopg if package == "psycopg" else Database)(connection, DB_API_PACKAGES[package])
    raise InvalidInput(
        f"expected the connection or session of your transaction, not {type(connection).__name__}; "
        f"Sendoff supports Django, SQLAlchemy, asyncpg and the connections of {', '.join(DB_API_PACKAGES)}"
    )


async def writable(connection: Any) -> Database:
    """The database of a connection that is in a transaction."""
    db = await database(connection)
    await db.require_transaction()
    return db
