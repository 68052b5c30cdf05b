"""A DB-API connection. The classes of the other drivers override what differs."""

import inspect
import re
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from enum import Enum
from typing import Any, ClassVar, Literal

from .._errors import InvalidInput, NotInTransaction
from .._settings import settings
from .._unmigrated import advising_migrate
from .coroutines import resolve

Dialect = Literal["postgres", "mysql", "sqlite"]
Row = tuple[Any, ...]

_DIALECTS: dict[str, Dialect] = {"postgresql": "postgres", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}
_MYSQL_NO_SUCH_SAVEPOINT = 1305


class Isolation(Enum):
    """The isolation level of a subscriber's transactions."""

    READ_UNCOMMITTED = "READ UNCOMMITTED"
    READ_COMMITTED = "READ COMMITTED"
    REPEATABLE_READ = "REPEATABLE READ"
    SERIALIZABLE = "SERIALIZABLE"


def mysql_code(error: Exception) -> object:
    original = getattr(error, "orig", error)
    return getattr(original, "errno", None) or next(iter(original.args), None)


def decode(value: Any) -> Any:
    """Converts a MySQL name, which is stored as bytes, to text."""
    return value.decode() if isinstance(value, bytes | bytearray) else value


def number_placeholders(sql: str, prefix: str) -> str:
    numbers = iter(range(1, sql.count("?") + 1))
    return re.sub(r"\?", lambda _: f"{prefix}{next(numbers)}", sql)


async def sync_pipeline(driver: Any) -> None:
    """In psycopg's pipeline mode, waits for all results. Until then errors are unseen and the status is stale."""
    if not getattr(driver.info, "pipeline_status", None):
        return
    nested = driver.pipeline()
    async with AsyncExitStack() as stack:
        await resolve(
            stack.enter_async_context(nested) if hasattr(nested, "__aenter__") else stack.enter_context(nested)
        )


class _CheckedParameters(Sequence[Any]):
    """Parameters that run a check when the driver reads them, which is when the statement's turn has come."""

    def __init__(self, values: Row, check: Callable[[], None]) -> None:
        self.values = values
        self.check = check

    def __len__(self) -> int:
        self.check()
        return len(self.values)

    def __getitem__(self, index: Any) -> Any:
        return self.values[index]


class Database:
    """A connection. Statements use `?` for parameters; without parameters they are sent unchanged."""

    advice: ClassVar[str] = "begin a transaction first"

    def __init__(self, connection: Any, dialect: Dialect) -> None:
        self.connection = connection
        self.dialect = dialect
        self.writing = False
        # Whether `transaction` has really committed. Inside a caller's transaction it may only release a savepoint.
        self.committed = False
        self.errors_after_commit: list[Exception] = []
        # PostgreSQL did not find the savepoint of a handler, so the handler's transaction has ended.
        self.has_lost_savepoint = False

    @property
    def driver(self) -> Any:
        """The connection beneath any framework, or MySQL Connector's pool."""
        return getattr(self.connection, "_cnx", self.connection)

    @property
    def is_released(self) -> bool:
        """Whether the driver's connection may be in other use again."""
        return self.committed

    @property
    def runs_scripts(self) -> bool:
        """Whether `execute` takes several PostgreSQL statements at once. It does unless it prepares them."""
        driver = self.driver
        if "psycopg" in package_names(driver):
            return driver.prepare_threshold != 0 and not driver.info.pipeline_status
        return not {"psycopg2", "pg8000"}.isdisjoint(package_names(driver))

    def name(self, name: str) -> str:
        """The full name of one of Sendoff's tables or functions."""
        return f'"{settings.schema}".{name}' if self.dialect == "postgres" else f"sendoff_{name}"

    async def query(self, sql: str, *parameters: object) -> list[Row]:
        with advising_migrate():
            rows = await self._run(*self._bind(sql, parameters), fetch=True)
        return [tuple(row.values() if isinstance(row, Mapping) else row) for row in rows]

    async def execute(self, sql: str, *parameters: object) -> Any:
        """Returns the number of rows changed, except with asyncpg."""
        with advising_migrate():
            return await self._run(*self._bind(sql, parameters), fetch=False)

    def _bind(self, sql: str, parameters: Row) -> tuple[str, Row]:
        if self.dialect != "mysql" or not parameters:
            return sql, parameters
        # Text would be converted to the connection's character set, and aiomysql 0.3 cannot bind bytes.
        values = [value.encode() if isinstance(value, str) else value for value in parameters]
        marks = ("FROM_BASE64(?)" if isinstance(value, bytes | bytearray) else "?" for value in values)
        encoded = tuple(b64encode(v).decode() if isinstance(v, bytes | bytearray) else v for v in values)
        return re.sub(r"\?", lambda _: next(marks), sql), encoded

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        cursor = await resolve(self._cursor())
        try:
            # Another task's ROLLBACK may be ahead of this statement.
            queued = self.writing and self._queues_statements()
            queued = queued and inspect.iscoroutinefunction(self.connection.commit)
            values = _CheckedParameters(parameters, self._check_still_open) if queued else parameters
            arguments = (self._placeholders(sql), values) if parameters else (sql,)
            await resolve(cursor.execute(*arguments))
            return await resolve(cursor.fetchall()) if fetch else cursor.rowcount
        finally:
            await resolve(cursor.close())

    def _queues_statements(self) -> bool:
        """Whether the driver's asynchronous form queues the statements of concurrent tasks."""
        return self.dialect == "sqlite"

    def _check_still_open(self) -> None:
        driver = self.connection
        if self.dialect == "sqlite":
            is_open = driver.in_transaction
        else:
            is_open = not driver.autocommit or driver.info.transaction_status
        if not is_open:
            raise NotInTransaction("the transaction ended before this call ran; wait for every task that uses it")

    def _cursor(self) -> Any:
        return self.connection.cursor()

    def _placeholders(self, sql: str) -> str:
        return sql if self.dialect == "sqlite" else sql.replace("?", "%s")

    async def in_transaction(self) -> bool:
        """Whether the next write waits for a commit. True if the driver cannot tell."""
        return await self._driver_in_transaction(self.connection)

    async def _driver_in_transaction(self, driver: Any) -> bool:
        if self.dialect == "sqlite":
            if not driver.in_transaction:
                # Some modes begin at the first write, and aiosqlite does not show its mode.
                await self.execute("DELETE FROM sendoff_schema_version WHERE 0")
            return bool(driver.in_transaction)
        autocommit = await resolve(driver.get_autocommit()) if hasattr(driver, "get_autocommit") else driver.autocommit
        if not autocommit:
            return True
        if self.dialect == "mysql":
            return await self._savepoints_work()
        if not hasattr(driver, "info"):
            return bool(getattr(driver, "_in_transaction", True))
        await sync_pipeline(driver)
        if not driver.info.transaction_status:
            # Within `with connection`, psycopg2 begins at the first statement. SHOW takes no snapshot.
            await self.query("SHOW transaction_isolation")
        return bool(driver.info.transaction_status)

    async def _savepoints_work(self) -> bool:
        """MySQL has no variable that shows a transaction, but outside one it forgets savepoints."""
        await self.execute("SAVEPOINT sendoff_probe")
        try:
            await self.execute("RELEASE SAVEPOINT sendoff_probe")
        except Exception as error:
            if mysql_code(error) != _MYSQL_NO_SUCH_SAVEPOINT:
                raise
            return False
        return True

    async def require_transaction(self) -> None:
        if not await self.in_transaction():
            raise NotInTransaction(
                f"the connection is in autocommit mode and outside a transaction; {self.advice}, "
                "or use send_in_own_transaction for a message that stands alone"
            )
        self.writing = True

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        """Commits at the end of the block, or rolls back on an exception."""
        # In autocommit mode, some drivers ignore `commit()`.
        explicit = await self._begin()
        try:
            yield
            await resolve(self.execute("COMMIT") if explicit else self._commit())
            self.committed |= explicit
        except BaseException:
            await self._before_rollback()
            # The first error says more than one about a broken connection.
            with suppress(Exception):
                await resolve(self.execute("ROLLBACK") if explicit else self._rollback())
                await self._end(explicit)
            raise

        with suppress(Exception):
            await self._end(explicit)

    async def isolate(self, level: Isolation | None) -> None:
        """Sets the level of the transaction that `transaction` has just begun. SQLite is always serializable."""
        if level is None or self.dialect == "sqlite":
            return
        await self.execute(f"SET TRANSACTION ISOLATION LEVEL {level.value}")

    async def _commit(self) -> None:
        await resolve(self.connection.commit())
        self.committed = True

    async def _rollback(self) -> None:
        await resolve(self.connection.rollback())

    def _after_commit(self, callback: Callable[[], object]) -> None:
        """A failure must not drop the later callbacks, which may belong to other messages."""
        try:
            callback()
        except Exception as error:  # noqa: BLE001
            self.errors_after_commit.append(error)

    async def _before_rollback(self) -> None:
        pass

    async def _begin(self) -> bool:
        if await self.in_transaction():
            return False
        # After a BEGIN and a deadlock, MySQL would commit each further statement by itself.
        await self.execute("SET autocommit = 0" if self.dialect == "mysql" else "BEGIN")
        return True

    async def _end(self, has_begun: bool) -> None:
        """Restores the mode that `_begin` has changed. This would commit an open transaction."""
        if has_begun and self.dialect == "mysql":
            await self.execute("SET autocommit = 1")


def dialect_named(name: str) -> Dialect:
    if name not in _DIALECTS:
        raise InvalidInput(f"Sendoff runs on PostgreSQL, MySQL and SQLite, not on {name}")
    return _DIALECTS[name]


def package_names(connection: Any) -> list[str]:
    """The packages that define the connection's class and its bases."""
    # Unlike `type()`, `__class__` sees through proxies, such as those of tracing libraries.
    return [base.__module__.partition(".")[0] for base in connection.__class__.__mro__]
