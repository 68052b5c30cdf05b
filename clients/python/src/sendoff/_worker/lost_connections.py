"""A handler without a transaction takes connections itself, so only its error shows that one was dead."""

from typing import Any

from .._drivers import mysql_code, package_names
from .._errors import causes, sqlstate

# The connection has failed, or the server is stopping, has crashed, is starting or has ended an idle session.
_SQLSTATES = ("08", "57P01", "57P02", "57P03", "57P05")
# The server is stopping, has killed the session, is unreachable, has gone away or has ended an idle session.
_MYSQL_CODES = (1053, 1927, 2002, 2003, 2006, 2013, 2055, 4031)


def is_connection_loss(error: BaseException | None) -> bool:
    """Whether a database's driver has lost its connection, or could not get one."""
    return any(_reports_loss(cause) for cause in causes(error))


def _reports_loss(error: Exception) -> bool:
    packages = set(package_names(error))
    if "sqlalchemy" in packages:
        return bool(getattr(error, "connection_invalidated", False))
    if packages & {"pymysql", "MySQLdb", "mysql"}:
        return mysql_code(error) in _MYSQL_CODES
    if not packages & {"psycopg", "psycopg2", "pg8000", "asyncpg"}:
        return False

    if code := sqlstate(error):
        return str(code).startswith(_SQLSTATES)

    # The server has sent no error, so this one is the driver's own.
    kinds = {kind.__name__ for kind in type(error).__mro__}
    is_about_connection = any(words in str(error) for words in ("closed the connection", "network error"))
    return "OperationalError" in kinds or is_about_connection


def discard_dead(pool: Any) -> object:
    """Never waits for a free connection. The result may be awaitable.

    Other pools notice a closed socket themselves, or like SQLAlchemy's drop all connections when one has failed.
    """
    packages = package_names(pool)
    if "psycopg_pool" in packages:
        return pool.check()

    if "psycopg2" in packages:
        # It has no check, and opens connections on demand.
        with pool._lock:
            while pool._pool:
                pool._pool.pop().close()
    return None
