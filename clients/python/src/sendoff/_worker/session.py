"""Ends the database session of an abandoned handler, to release its locks. Python cannot stop the handler itself."""

import asyncio
import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from typing import Any

from .. import _sockets
from .._drivers import Database, Isolation, database, is_asynchronous, mysql_code, package_names, resolve
from .._log import log
from .._once import Enter
from . import forks
from .summary import summary, until_quote

END_SECONDS_MAX = 30
_SERVER_MARGIN_SECONDS = 2
# For a server that does not see the socket close. Stricter settings stay, and not every platform has the last.
_LIMIT_POSTGRES = (
    "SELECT set_config(name, CAST(ms AS text), true) FROM (VALUES "
    "('idle_in_transaction_session_timeout', {ms}, true), ('statement_timeout', {ms}, true), "
    "('client_connection_check_interval', 1000, version() ~ 'linux')) AS setting (name, ms, works) "
    "WHERE works AND CAST(current_setting(name, true) AS interval) NOT BETWEEN '1ms' AND ms * interval '1ms'"
)
# A server reuses session numbers after a restart, so each comes with the server's start.
_IDENTIFY_MYSQL = "SELECT CONNECTION_ID(), UUID_SHORT() >> 24"
_MYSQL_NO_SUCH_SESSION = 1094
# What ties a connection of PyMySQL, aiomysql or MySQL Connector to its session.
_MYSQL_STATE = ("_sock", "_rfile", "_result", "_reader", "_writer", "_socket", "_cmysql")


class Session:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._db: Database | None = None
        self._socket: int | None = None
        self._is_cut = False
        self._mysql: _MySql | None = None
        self._taken: _Taken | None = None

    @property
    def keeps_place(self) -> bool:
        """Whether a handler that hangs still counts against its pool's size."""
        return not isinstance(self._taken, _PsycopgPool)

    @contextmanager
    def held(self, db: Database) -> Iterator[None]:
        """Encloses the transaction, whose BEGIN and COMMIT can hang too."""
        driver = db.driver
        if (descriptor := _sockets.descriptor(driver)) is not None:
            # If the driver closes its descriptor, the number may go to another connection.
            self._socket = socket.dup(descriptor)
            forks.keep_from_children(descriptor, self._socket)
        self._db = db
        try:
            yield
        finally:
            with self._lock:
                self._db = None
            if self._socket is not None:
                socket.close(self._socket)

    @asynccontextmanager
    async def limited(self, db: Database, seconds: float, isolation: Isolation | None) -> AsyncIterator[None]:
        """Encloses the handlers, inside the transaction."""
        await db.isolate(isolation)
        driver = db.driver
        if db.dialect == "postgres":
            await db.execute(_LIMIT_POSTGRES.format(ms=int((seconds + _SERVER_MARGIN_SECONDS) * 1000)))
            if "psycopg_pool" in package_names(getattr(driver, "_pool", None)):
                self._taken = _PsycopgPool(driver)
        elif db.dialect == "mysql":
            self._mysql = _MySql(db, *(await db.query(_IDENTIFY_MYSQL))[0])
        else:
            self._taken = _Sqlite(driver)
        try:
            yield
        finally:
            if self._taken:
                await self._taken.release()
            elif self._socket is None:
                # Nothing else keeps a connection that is about to be killed out of its pool.
                with self._lock, suppress(Exception):
                    self._db = None
                    if self._is_cut:
                        driver.close()

    def cut(self) -> None:
        """Shuts the socket down, so that nothing more is written and no pool reuses it. It never waits."""
        with self._lock:
            if self._db is not None and not self._db.is_released:
                self._is_cut = True
                if self._socket is not None:
                    _sockets.shut_down(self._socket)

    async def end(self, enter: Enter) -> None:
        """Follows `cut`, on a thread or task of its own."""
        try:
            if self._taken:
                await self._taken.end()
            elif self._mysql and self._is_cut:
                await self._mysql.kill(enter)
        except Exception as error:  # noqa: BLE001
            if mysql_code(error) != _MYSQL_NO_SUCH_SESSION:
                reason = until_quote(summary(error))
                log.error("an abandoned handler cannot commit, but may keep its locks for now: %s", reason)


class _MySql:
    """During a statement, MySQL may not notice a closed socket."""

    def __init__(self, db: Database, number: int, server: int) -> None:
        self._db, self._number, self._server = db, number, server
        # Before the handler's methods are replaced.
        self._driver, self._settings = db.driver, dict(vars(db.driver))

    async def kill(self, enter: Enter) -> None:
        async with AsyncExitStack() as stack:
            db = await database(await self._connect_outside_pool(stack, enter))
            if (await db.query(_IDENTIFY_MYSQL))[0][1] == self._server:
                await db.execute(f"KILL {int(self._number)}")

    async def _connect_outside_pool(self, stack: AsyncExitStack, enter: Enter) -> Any:
        if hasattr(self._db, "bound") and not is_asynchronous(self._driver):
            pool = self._db.bound.engine.pool.recreate()
            stack.callback(pool.dispose)
            return stack.enter_context(closing(pool.connect())).driver_connection
        if "MySQLdb" in package_names(self._driver):
            # It forgets its password, but neither it nor Django has a pool.
            return await enter(stack)
        copy = object.__new__(self._driver.__class__)
        vars(copy).update(self._settings, **dict.fromkeys(_MYSQL_STATE))
        await resolve(copy._connect() if is_asynchronous(copy) else copy.connect())
        stack.callback(copy.close)
        return copy


@asynccontextmanager
async def _holding(lock: Any) -> AsyncIterator[None]:
    await resolve(lock.acquire())
    try:
        yield
    finally:
        lock.release()


class _Taken(ABC):
    """A connection that is taken from its handler, unless the handler releases it first."""

    def __init__(self, driver: Any) -> None:
        self._driver = driver
        self._lock = asyncio.Lock() if is_asynchronous(driver) else threading.Lock()
        self._is_released = False

    async def end(self) -> None:
        async with _holding(self._lock):
            if not self._is_released:
                await self._take()

    async def release(self) -> None:
        async with _holding(self._lock):
            self._is_released = True

    @abstractmethod
    async def _take(self) -> None: ...


class _PsycopgPool(_Taken):
    """By default it has four connections, and cannot spare one."""

    async def end(self) -> None:
        # Waits for a statement to fail.
        async with _holding(self._driver.lock):
            await super().end()

    async def _take(self) -> None:
        self._driver.pgconn.finish()
        await resolve(self._driver._pool.putconn(self._driver))


class _Sqlite(_Taken):
    """There is no socket, and closing could crash a thread that is in a call."""

    _is_read_only = False

    async def _take(self) -> None:
        await resolve(self._driver.interrupt())
        # After the rollback, a write would commit by itself.
        await resolve(self._driver.execute("PRAGMA query_only = ON"))
        self._is_read_only = True
        if self._driver.in_transaction:
            await resolve(self._driver.execute("ROLLBACK"))

    async def release(self) -> None:
        await super().release()
        if self._is_read_only:
            await resolve(self._driver.execute("PRAGMA query_only = OFF"))
            # With sqlite3's `autocommit=False`, the rollback that follows needs a transaction.
            await resolve(self._driver.execute("SAVEPOINT sendoff_abandoned"))
