"""Makes a handler's calls of `commit` and `rollback` act on a savepoint.

The methods are replaced on the object itself, so that helpers which reach it another way, such as through a
`scoped_session`, get them too.
"""

import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from typing import Any

from . import _stand_in
from ._drivers import Database, database, package_names, run, session_connection
from ._errors import NotInTransaction
from ._listeners import intercepted

Step = Callable[..., Coroutine[Any, Any, Any]]

_SAVEPOINT = "SAVEPOINT sendoff_commit"
# The rollback defers them again.
_CHECK_CONSTRAINTS = ["SAVEPOINT sendoff_check", "SET CONSTRAINTS ALL IMMEDIATE", "ROLLBACK TO sendoff_check"]


@asynccontextmanager
async def defer_commits(connection: Any, db: Database, may_stand_in: bool) -> AsyncIterator[Any]:
    """Yields the connection to give to the handler."""
    packages = package_names(db.connection)
    if "django" in packages:
        from django.db import connections

        # Django refuses `rollback` in an atomic block, so there is no need for a savepoint.
        with _replaced(connections[connection.alias], commit=_ignore, close=_ignore):
            yield connection
    elif "asyncpg" in packages:
        # It has no such methods, and its nested transactions are savepoints.
        yield connection
    elif "sqlite3" not in packages and "psycopg2" not in packages:
        # SQLAlchemy's asynchronous objects call synchronous ones.
        target = getattr(db.connection, "sync_session", getattr(db.connection, "sync_connection", db.connection))
        async with _deferring(db, target):
            yield connection
    elif may_stand_in:
        with (_stand_in.for_sqlite3 if db.dialect == "sqlite" else _stand_in.for_psycopg2)(connection) as given:
            async with nullcontext() if given is connection else _deferring(db, given):
                yield given
    else:
        yield connection


@asynccontextmanager
async def _deferring(db: Database, target: Any) -> AsyncIterator[None]:
    async def call(step: Step) -> None:
        await (db.connection.run_sync(lambda _: run(step())) if hasattr(db.connection, "run_sync") else step())

    savepoint = _SessionSavepoint(target) if hasattr(target, "autoflush") else _Savepoint(target)
    await call(savepoint.set)
    try:
        with savepoint.methods_replaced():
            yield
        if savepoint.rolled_back and not savepoint.committed:
            raise NotInTransaction("the handler rolled back or closed, and did not commit; let errors propagate")
        await call(savepoint.finish)
    except BaseException:
        with suppress(Exception):
            await call(savepoint.undo)
        raise


class _Savepoint:
    """Marks the handler's last commit."""

    def __init__(self, target: Any) -> None:
        self.target = target
        self.committed = False
        self.rolled_back = False

    async def set(self) -> None:
        self.db = await database(self.target)
        await self.db.execute(_SAVEPOINT)

    async def undo(self) -> None:
        await self.db.execute(f"ROLLBACK TO {_SAVEPOINT}")

    async def finish(self) -> None:
        """The real commit releases the savepoint."""

    async def commit(self) -> None:
        try:
            await self.check()
        except Exception as error:
            # A helper that expects a duplicate catches this, and has then done its work.
            self.committed |= any(kind.__name__ == "IntegrityError" for kind in type(error).__mro__)
            raise
        await self.advance()
        self.committed = True

    async def check(self) -> None:
        """Raises the errors of deferred constraints, as a real commit would."""
        if self.db.dialect == "postgres":
            for statement in _CHECK_CONSTRAINTS:
                await self.db.execute(statement)

    async def advance(self) -> None:
        try:
            await self.db.execute(f"RELEASE {_SAVEPOINT}")
        except Exception:
            # On the others, a statement may have ended the transaction. The guard deals with that.
            if self.db.dialect == "postgres":
                raise
        await self.db.execute(_SAVEPOINT)

    async def rollback(self) -> None:
        self.rolled_back = True
        await self.undo()

    async def begin(self) -> Any:
        # A connection of SQLAlchemy 1.4 has no `commit`, and its inner `begin` joins the transaction.
        if hasattr(self.target, "commit"):
            await self.commit()
        return _Transaction(self)

    @contextmanager
    def methods_replaced(self) -> Iterator[None]:
        # Closing discards uncommitted work. aiomysql's `close` cannot wait for that.
        close = _ignore if hasattr(self.target, "ensure_closed") else self.rollback
        methods = {"commit": self.commit, "rollback": self.rollback, "close": close, "ensure_closed": self.rollback}
        with _replaced(self.target, begin=self.begin, start_transaction=self.begin, **methods):
            yield


class _SessionSavepoint(_Savepoint):
    """A session must know of the savepoint, to restore its objects and to survive a failed flush."""

    async def set(self) -> None:
        self.nested = self.target.begin_nested()
        # The session sends SAVEPOINT when it first uses a connection.
        self.bound = await session_connection(self.target)
        self.db = await database(self.bound)

    async def undo(self) -> None:
        while (inner := self.target.get_nested_transaction()) not in (None, self.nested):
            inner.rollback()
        self.nested.rollback()

    async def finish(self) -> None:
        # This raises if the handler ignored a failed flush.
        await session_connection(self.target)
        self.target.flush()
        while (inner := self.target.get_nested_transaction()) not in (None, self.nested):
            inner.commit()
        savepoint = self.bound.get_nested_transaction()
        try:
            # The application's listeners wait for the real commit.
            with intercepted(self.target, "before_commit"), intercepted(self.target, "after_commit"):
                self.nested.commit()
        except Exception:
            if savepoint is None or savepoint.is_active or self.bound.get_nested_transaction() is not savepoint:
                raise
            # The transaction has failed or ended, which the guard deals with. This sends no SQL.
            savepoint.rollback()
            self.nested.close()

    async def check(self) -> None:
        await session_connection(self.target)
        self.target.flush()
        await super().check()

    async def advance(self) -> None:
        await self.finish()
        await self.set()
        if self.target.expire_on_commit:
            self.target.expire_all()

    async def rollback(self) -> None:
        await super().rollback()
        self.target.expire_all()
        await self.set()

    async def begin(self, nested: bool = False, **options: Any) -> Any:
        # SQLAlchemy 1.4 begins each flush with an option.
        if nested or any(options.values()):
            return type(self.target).begin(self.target, nested=nested, **options)
        return await super().begin()

    @contextmanager
    def methods_replaced(self) -> Iterator[None]:
        with super().methods_replaced(), _replaced(self.bound, commit=self.commit, rollback=self.rollback):
            yield


class _Transaction(_stand_in.Block):
    """What SQLAlchemy's `begin` returns."""

    def __init__(self, savepoint: _Savepoint) -> None:
        self._savepoint = savepoint

    def commit(self) -> None:
        run(self._savepoint.commit())

    def rollback(self) -> None:
        run(self._savepoint.rollback())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._savepoint.target, name)


async def _ignore() -> None:
    pass


@contextmanager
def _replaced(target: Any, **steps: Step) -> Iterator[None]:
    """Replaces those of the methods that the object has. A synchronous method stays synchronous."""

    def like(original: object, step: Step) -> object:
        return step if inspect.iscoroutinefunction(original) else lambda *args, **kwargs: run(step(*args, **kwargs))

    own = vars(target)
    methods = {name: like(getattr(target, name), step) for name, step in steps.items() if hasattr(target, name)}
    before = {name: own[name] for name in methods if name in own}
    own.update(methods)
    try:
        yield
    finally:
        for name in methods:
            own.pop(name, None)
        own.update(before)
