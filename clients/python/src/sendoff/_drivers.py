"""One interface to every driver's connection. It imports no driver that the application has not.

Each operation is written once, as a coroutine. With a synchronous driver it never suspends, so `run` can finish it
without an event loop.
"""

import functools
import inspect
import re
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from enum import Enum
from typing import Any, ClassVar, Concatenate, Literal, ParamSpec, TypeVar

from ._autocommit import Autocommit
from ._errors import InvalidInput, NotInTransaction
from ._listeners import CommittedObjects, connections_begun, intercepted
from ._routing import session_binds, writing_bind
from ._settings import settings
from ._unmigrated import advising_migrate

Dialect = Literal["postgres", "mysql", "sqlite"]
Row = tuple[Any, ...]

P = ParamSpec("P")
T = TypeVar("T")

_DIALECTS: dict[str, Dialect] = {"postgresql": "postgres", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}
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
_MYSQL_NO_SUCH_SAVEPOINT = 1305


class Isolation(Enum):
    """The isolation level of a subscriber's transactions."""

    READ_UNCOMMITTED = "READ UNCOMMITTED"
    READ_COMMITTED = "READ COMMITTED"
    REPEATABLE_READ = "REPEATABLE READ"
    SERIALIZABLE = "SERIALIZABLE"


async def resolve(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def mysql_code(error: Exception) -> object:
    original = getattr(error, "orig", error)
    return getattr(original, "errno", None) or next(iter(original.args), None)


def decode(value: Any) -> Any:
    """Converts a MySQL name, which is stored as bytes, to text."""
    return value.decode() if isinstance(value, bytes | bytearray) else value


def _number_placeholders(sql: str, prefix: str) -> str:
    numbers = iter(range(1, sql.count("?") + 1))
    return re.sub(r"\?", lambda _: f"{prefix}{next(numbers)}", sql)


async def _sync_pipeline(driver: Any) -> None:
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
        self._has_sent_begin = False
        # Whether `transaction` has really committed. Inside a caller's transaction it may only release a savepoint.
        self.committed = False
        self.errors_after_commit: list[Exception] = []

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
        return isinstance(self, _Asyncpg) or not {"psycopg2", "pg8000"}.isdisjoint(package_names(driver))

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
            # These drivers queue the statements of concurrent tasks, so a ROLLBACK may be ahead of this one.
            queued = self.writing and (self.dialect == "sqlite" or isinstance(self, _Psycopg))
            queued = queued and inspect.iscoroutinefunction(self.connection.commit)
            values = _CheckedParameters(parameters, self._check_still_open) if queued else parameters
            arguments = (self._placeholders(sql), values) if parameters else (sql,)
            await resolve(cursor.execute(*arguments))
            return await resolve(cursor.fetchall()) if fetch else cursor.rowcount
        finally:
            await resolve(cursor.close())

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
        await _sync_pipeline(driver)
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
        explicit = self._has_sent_begin = await self._begin()
        try:
            yield
            await resolve(self.execute("COMMIT") if explicit else self._commit())
            self.committed |= explicit
        except BaseException:
            await self._before_rollback()
            # The first error says more than one about a broken connection.
            with suppress(Exception):
                await resolve(self.execute("ROLLBACK") if explicit else self._rollback())
            raise

    async def isolate(self, level: Isolation | None) -> None:
        """Sets the level of the transaction that `transaction` has just begun. SQLite is always serializable."""
        if level is None or self.dialect == "sqlite":
            return
        statement = f"SET TRANSACTION ISOLATION LEVEL {level.value}"
        # MySQL accepts the statement only before BEGIN.
        begins_again = self.dialect == "mysql" and self._has_sent_begin
        for sql in ["ROLLBACK", statement, "BEGIN"] if begins_again else [statement]:
            await self.execute(sql)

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
        await self.execute("BEGIN")
        return True


class _Psycopg(Database):
    advice = "use `with connection.transaction()`"

    def _cursor(self) -> Any:
        return self.connection.cursor(row_factory=lambda _: tuple)

    def _placeholders(self, sql: str) -> str:
        is_raw = any("RawCursor" in base.__name__ for base in getattr(self.connection.cursor_factory, "__mro__", ()))
        return _number_placeholders(sql, "$") if is_raw else super()._placeholders(sql)

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        if sql.startswith("ROLLBACK"):
            await self._before_rollback()
        result = await super()._run(sql, parameters, fetch)
        # Messages may stay in the pipeline, but the caller of a statement such as COMMIT needs its outcome.
        if not parameters:
            await _sync_pipeline(self.connection)
        return result

    async def _begin(self) -> bool:
        if await super()._begin() and (level := self.connection.isolation_level):
            # psycopg applies its setting only to the transactions that it begins itself.
            await self.isolate(Isolation[level.name])
        # Its `commit()` and `rollback()` work in every mode.
        return False

    async def _before_rollback(self) -> None:
        # After an error, a pipeline skips all statements up to the next sync.
        with suppress(Exception):
            await _sync_pipeline(self.connection)


class _Asyncpg(Database):
    advice = "use `async with connection.transaction()`"

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        method = self.connection.fetch if fetch else self.connection.execute
        return await method(_number_placeholders(sql, "$") if parameters else sql, *parameters)

    async def in_transaction(self) -> bool:
        return bool(self.connection.is_in_transaction())

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        async with self.connection.transaction():
            yield
        self.committed = not self.connection.is_in_transaction()


class _Django(Database):
    advice = "use `with transaction.atomic()`"

    @property
    def driver(self) -> Any:
        self.connection.ensure_connection()
        return self.connection.connection

    def _placeholders(self, sql: str) -> str:
        return sql.replace("?", "%s")

    async def in_transaction(self) -> bool:
        if self.dialect == "sqlite":
            # After some errors SQLite rolls back without Django knowing.
            return await self._driver_in_transaction(self.driver)
        return not self.connection.get_autocommit()

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        from django.db.transaction import atomic

        is_outermost = self.connection.get_autocommit()
        # With the setting AUTOCOMMIT off, even the outermost block is only a savepoint.
        is_manual = not (self.connection.in_atomic_block or is_outermost)
        async with super().transaction() if is_manual else nullcontext():
            with atomic(using=self.connection.alias):
                if is_outermost:
                    self.connection.on_commit(lambda: setattr(self, "committed", True))
                yield
                if is_outermost:
                    self.connection.run_on_commit = [
                        (savepoints, call if any(robust) else functools.partial(self._after_commit, call), *robust)
                        for savepoints, call, *robust in self.connection.run_on_commit
                    ]


class _SqlAlchemy(Database):
    """`connection` is the caller's session or connection, and `bound` the connection that it uses."""

    advice = "begin a transaction, on an engine whose `isolation_level` is not AUTOCOMMIT"

    def __init__(self, connection: Any, bound: Any) -> None:
        super().__init__(connection, _dialect(bound.dialect.name))
        self.bound = bound
        # Set once a handler has had the session. Each handler's end then stands for the commit.
        self.committed_objects: CommittedObjects | None = None
        # In SQLAlchemy 1.4, these commit each statement that is outside `begin()`.
        self._is_legacy = not hasattr(connection, "commit") or getattr(connection, "autocommit", False)

    @property
    def driver(self) -> Any:
        return getattr(self.bound, "sync_connection", self.bound).connection.driver_connection

    @property
    def is_released(self) -> bool:
        return self.committed or self.bound.closed

    @classmethod
    async def open(cls, connection: Any) -> Database:
        if hasattr(connection, "exec_driver_sql"):
            return cls(connection, connection)
        if hasattr(connection, "session_factory"):
            connection = connection()
        # Take the session's row locks first: they are what puts concurrent sends in order.
        flushing = getattr(getattr(connection, "sync_session", connection), "_flushing", False)
        if connection.autoflush and not flushing:
            await resolve(connection.flush())
        return cls(connection, await session_connection(connection))

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        from sqlalchemy import text

        if parameters:
            named = {f"p{number}": value for number, value in enumerate(parameters, 1)}
            result = await resolve(self.bound.execute(text(_number_placeholders(sql, ":p")), named))
        else:
            options = {"no_parameters": True}
            if self._is_legacy and self.dialect == "sqlite" and self.driver.in_transaction:
                # A commit would end the savepoint of `migrate`.
                options["autocommit"] = False
            result = await resolve(self.bound.exec_driver_sql(sql, execution_options=options))
        return result.fetchall() if fetch else result.rowcount

    async def in_transaction(self) -> bool:
        if self._is_legacy and not self.bound.in_transaction():
            return False
        if not self.bound.in_transaction():
            await resolve(self.bound.begin())
        pooled = getattr(self.bound, "sync_connection", self.bound).connection
        if hasattr(pooled.driver_connection, "is_in_transaction"):
            # asyncpg has no autocommit setting, so SQLAlchemy keeps one.
            return bool(not pooled.dbapi_connection.autocommit or pooled.driver_connection.is_in_transaction())
        return await self._driver_in_transaction(pooled.driver_connection)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        self._owner = self.connection
        if not hasattr(self.connection, "commit"):
            self._owner = self.bound.get_transaction() or self.bound.begin()
        session = getattr(self.connection, "sync_session", self.connection)
        watching: Any = nullcontext() if self.connection is self.bound else connections_begun(session)
        with watching as begun:
            async with self._without_autocommit(), super().transaction():
                yield
                own = getattr(self.bound, "sync_connection", self.bound)
                # A connection that the session was given belongs to a caller's transaction.
                if begun and (others := set(begun) - {own, session.bind, *session_binds(session)}):
                    await self._call_sync(lambda: self._commit_first(others))

    @asynccontextmanager
    async def _without_autocommit(self) -> AsyncIterator[None]:
        try:
            # A session of SQLAlchemy 1.4 with `autocommit=True` has not begun, and no mode of the driver changes that.
            is_autocommit = not await self.in_transaction() and self.bound.in_transaction()
        except BaseException:
            with suppress(Exception):
                await self._rollback()
            raise
        if not is_autocommit:
            yield
            return
        own = getattr(self.bound, "sync_connection", self.bound)
        autocommit = Autocommit(own)
        try:
            await self._call_sync(autocommit.suspend)
            yield
            if not self.committed:
                # The session has joined a caller's `begin()`, which commits nothing in AUTOCOMMIT mode.
                await self._call_sync(own.connection.commit)
                self.committed = True
        finally:
            await self._call_sync(autocommit.resume)

    async def _call_sync(self, call: Callable[[], None]) -> None:
        """Calls code that uses SQLAlchemy's synchronous objects, even if the driver is asynchronous."""
        if hasattr(self.connection, "run_sync"):
            await self.connection.run_sync(lambda _: call())
        else:
            call()

    def _commit_first(self, others: set[Any]) -> None:
        """A session commits its engines in any order. With ours last, a failure can repeat work but not lose it."""
        for other in others:
            if not other.closed and not hasattr(other.get_transaction(), "prepare"):
                other.connection.commit()

    async def _begin(self) -> bool:
        # SQLAlchemy sends BEGIN and COMMIT itself.
        return False

    async def _commit(self) -> None:
        if self.connection is self.bound:
            await resolve(self._owner.commit())
            self.committed = True
            return
        session = getattr(self.connection, "sync_session", self.connection)

        def after_commit(listeners: list[Any]) -> None:
            self.committed = not self.bound.in_transaction()
            if self.committed_objects:
                self.committed_objects.restore()
            for listener in listeners:
                self._after_commit(functools.partial(listener, session))

        already_called = intercepted(session, "before_commit") if self.committed_objects else nullcontext()
        with already_called, intercepted(session, "after_commit", after_commit):
            await resolve(self.connection.commit())

    async def _rollback(self) -> None:
        await resolve(self._owner.rollback())


async def session_connection(session: Any) -> Any:
    bind = writing_bind(getattr(session, "sync_session", session))
    return await resolve(session.connection(bind_arguments={"bind": bind}))


def _dialect(name: str) -> Dialect:
    if name not in _DIALECTS:
        raise InvalidInput(f"Sendoff runs on PostgreSQL, MySQL and SQLite, not on {name}")
    return _DIALECTS[name]


def package_names(connection: Any) -> list[str]:
    """The packages that define the connection's class and its bases."""
    # Unlike `type()`, `__class__` sees through proxies, such as those of tracing libraries.
    return [base.__module__.partition(".")[0] for base in connection.__class__.__mro__]


async def database(connection: Any) -> Database:
    for package in package_names(connection):
        if package == "django" and hasattr(connection, "vendor"):
            return _Django(connection, _dialect(connection.vendor))
        if package == "sqlalchemy" and (hasattr(connection, "exec_driver_sql") or hasattr(connection, "autoflush")):
            return await _SqlAlchemy.open(connection)
        if package == "asyncpg" and hasattr(connection, "is_in_transaction"):
            return _Asyncpg(connection, "postgres")
        if package in DB_API_PACKAGES and hasattr(connection, "cursor") and hasattr(connection, "commit"):
            return (_Psycopg if package == "psycopg" else Database)(connection, DB_API_PACKAGES[package])
    raise InvalidInput(
        f"expected the connection or session of your transaction, not {type(connection).__name__}; "
        f"Sendoff supports Django, SQLAlchemy, asyncpg and the connections of {', '.join(DB_API_PACKAGES)}"
    )


async def writable(connection: Any) -> Database:
    """The database of a connection that is in a transaction."""
    db = await database(connection)
    await db.require_transaction()
    return db


def is_asynchronous(connection: object) -> bool:
    is_asyncpg = hasattr(connection, "is_in_transaction")
    return is_asyncpg or inspect.iscoroutinefunction(getattr(connection, "commit", None))


def check_synchronous(connection: object) -> None:
    if is_asynchronous(connection):
        raise InvalidInput("the connection is asynchronous; use the functions of sendoff.aio and await them")


def run(operation: Coroutine[Any, Any, T]) -> T:
    """Finishes a coroutine that uses only synchronous connections."""
    try:
        operation.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    operation.close()
    raise InvalidInput("the call is asynchronous; use the functions of sendoff.aio and await them")


def blocking(operation: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    """Makes the synchronous version of an operation."""

    @functools.wraps(operation)
    def call(connection: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        check_synchronous(connection)
        return run(operation(connection, *args, **kwargs))

    return call
