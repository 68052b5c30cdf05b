"""Ends the transaction of a thread that hangs, to release its locks. Python cannot stop the thread itself."""

import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from .._drivers import Database, database
from .._guard import Enter

# A server reuses session numbers, so each comes with the start of the transaction or of the server.
_IDENTIFY = {
    "postgres": "SELECT pg_backend_pid(), CAST(extract(epoch FROM now()) AS text)",
    "mysql": "SELECT CONNECTION_ID(), UUID_SHORT() >> 24",
}
_TERMINATE = (
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
    "WHERE pid = CAST(? AS integer) AND CAST(extract(epoch FROM xact_start) AS text) = CAST(? AS text)"
)


class Session:
    def __init__(self) -> None:
        # While `end` holds this, the handler's thread cannot give the connection back to its pool.
        self._lock = threading.Lock()
        self._db: Database | None = None
        self._read_only: Any = None

    @asynccontextmanager
    async def watch(self, db: Database) -> AsyncIterator[None]:
        if db.dialect == "sqlite":
            self._sqlite = _sqlite_connection(db)
        else:
            [self._identity] = await db.query(_IDENTIFY[db.dialect])
        self._db = db
        try:
            yield
        finally:
            with self._lock:
                self._db = None
            if self._read_only:
                self._read_only.execute("PRAGMA query_only = OFF")

    async def end(self, enter: Enter) -> None:
        """Call it from another thread."""
        if (watched := self._db) is None:
            return
        if watched.dialect == "sqlite":
            return self._end_sqlite()
        async with AsyncExitStack() as stack:
            db = await database(await enter(stack))
            async with db.transaction():
                with self._lock:
                    if self._db is None:
                        return
                    if db.dialect == "postgres":
                        await db.query(_TERMINATE, *self._identity)
                    elif (await db.query(_IDENTIFY["mysql"]))[0][1] == self._identity[1]:
                        await db.execute(f"KILL {int(self._identity[0])}")

    def _end_sqlite(self) -> None:
        with self._lock:
            if self._db is None:
                return
            self._sqlite.interrupt()
            # After the rollback, a write would commit by itself. Closing could crash a thread that is in a call.
            self._sqlite.execute("PRAGMA query_only = ON")
            self._read_only = self._sqlite
            if self._sqlite.in_transaction:
                self._sqlite.execute("ROLLBACK")


def _sqlite_connection(db: Database) -> Any:
    if hasattr(db, "bound"):
        return db.bound.connection.driver_connection
    # Django wraps it.
    return getattr(db.connection, "connection", db.connection)
