"""After a switchover, a pool keeps its connections to the old primary, which refuses their writes."""

from contextlib import suppress
from typing import Any

from .._drivers import Database, database, mysql_code, package_names, resolve
from .._errors import causes, sqlstate
from .._log import log

_SQLSTATE = "25006"
# The server has read_only, the transaction is read-only, or InnoDB is.
_MYSQL_CODES = (1290, 1792, 1836)


def is_refusal(error: BaseException | None) -> bool:
    for cause in causes(error):
        with suppress(Exception):
            if sqlstate(cause) == _SQLSTATE or mysql_code(cause) in _MYSQL_CODES:
                return True
    return False


async def refuses_writes(db: Database) -> bool:
    """A handler's error does not prove it: the handler may have written to a replica by mistake."""
    try:
        if db.dialect == "postgres":
            return await db.query("SHOW transaction_read_only") == [("on",)]
        if db.dialect == "mysql":
            # After an error, Django runs no statement in the transaction.
            await (await database(db.driver)).execute("UPDATE sendoff_inbox SET consumer = consumer WHERE 0")
    except Exception as error:  # noqa: BLE001
        return is_refusal(error)
    return False


async def discard(db: Database) -> None:
    """Call it after the rollback, and before the connection returns to its pool."""
    log.warning("discarding a connection to a database that is read-only, as after a switchover")
    if hasattr(db, "bound"):
        # As after a lost connection, the pool replaces each connection when it next lends it.
        getattr(db.bound, "sync_engine", db.bound.engine).pool._invalidate(None)
        return

    with suppress(Exception):
        await resolve(_close(db.driver))
        if "django" in package_names(db.connection):
            db.connection.close()


def _close(driver: Any) -> object:
    if hasattr(driver, "pgconn"):
        # psycopg's `close` may only return the connection to its pool.
        return driver.pgconn.finish()
    # MySQL Connector's pool would lose the place of a closed connection.
    return driver.reconnect() if "mysql" in package_names(driver) else driver.close()
