"""Makes a handler's calls of `commit` and `rollback` act on a savepoint.

The methods are replaced on the object itself, so that helpers which reach it another way, such as through a
`scoped_session`, get them too.
"""

import inspect
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from typing import Any

from . import _stand_in
from ._atomic_blocks import refusing_open_blocks
from ._constraints import DeferredConstraints
from ._drivers import Database, database, package_names, run, session_connection
from ._errors import NotInTransaction, has_sqlstate
from ._listeners import CommittedObjects, call_before_commit, intercepted
from ._routing import as_if_flushing

Step = Callable[..., Coroutine[Any, Any, Any]]

_SAVEPOINT = "SAVEPOINT sendoff_commit"
_NO_SUCH_SAVEPOINT = "3B001"

# Begins the commit at the running handler's end. The worker calls it early, so that `around` covers it.
prepare_commit: ContextVar[Step] = ContextVar("sendoff.prepare_commit")


@asynccontextmanager
async def defer_commits(connection: Any, db: Database, may_stand_in: bool) -> AsyncIterator[Any]:
    """Yields the connection to give to the handler."""
    packages = package_names(db.connection)
    if "django" in packages:
        from django.db import connections

        # Django refuses `rollback` in an atomic block, so there is no need for a savepoint.
        with refusing_open_blocks(), _replaced(connections[connection.alias], commit=_ignore, close=_ignore):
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

    savepoint = _SessionSavepoint(target, db) if hasattr(target, "autoflush") else _Savepoint(target)
    await call(savepoint.set)
    token = prepare_commit.set(lambda: call(savepoint.prepare))
    try:
        with savepoint.methods_replaced():
            yield
            if savepoint.is_given_up:
                raise NotInTransaction("the handler rolled back or closed, and did not commit; let errors propagate")
            await call(savepoint.prepare)
        await call(savepoint.finish)
    except BaseException:
        with suppress(Exception), _noting_lost_savepoint(db):
            await call(savepoint.abort)
        raise
    finally:
        prepare_commit.reset(token)


@contextmanager
def _noting_lost_savepoint(db: Database) -> Iterator[None]:
    """This error aborts whatever transaction followed the handler's, so the guard can no longer ask the server."""
    try:
        yield
    except Exception as error:
        db.has_lost_savepoint |= has_sqlstate(error, _NO_SUCH_SAVEPOINT)
        raise


class _Savepoint:
    """Marks the handler's last commit."""

    def __init__(self, target: Any) -> None:
        self.target = target
        self.committed = False
        self.rolled_back = False
        self._constraints = DeferredConstraints()

    @property
    def is_given_up(self) -> bool:
        return self.rolled_back and not self.committed

    async def set(self) -> None:
        self.db = await database(self.target)
        await self.db.execute(_SAVEPOINT)

    async def undo(self) -> None:
        await self.db.execute(f"ROLLBACK TO {_SAVEPOINT}")

    async def abort(self) -> None:
        await self.undo()

    async def prepare(self) -> None:
        """Only a session has pending work."""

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
            await self._constraints.check(self.db)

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

    def __init__(self, target: Any, transaction: Any) -> None:
        super().__init__(target)
        self._transaction = transaction
        self._is_prepared = False
        self._follows_another = transaction.committed_objects is not None
        self._objects = transaction.committed_objects = transaction.committed_objects or CommittedObjects()
        if self._follows_another:
            # In a transaction of its own, this message would read fresh rows.
            target.expire_all()

    async def set(self) -> None:
        self.nested = self.target.begin_nested()
        # The session sends SAVEPOINT when it first uses a connection.
        self.bound = await session_connection(self.target)
        self.db = await database(self.bound)

    async def undo(self) -> None:
        while (inner := self.target.get_nested_transaction()) not in (None, self.nested):
            inner.rollback()
        self.nested.rollback()

    async def abort(self) -> None:
        # The application's listeners wait for the real rollback.
        with intercepted(self.target, "after_rollback"), intercepted(self.target, "after_soft_rollback"):
            await self.undo()

    async def prepare(self) -> None:
        session = self.target
        if not self.is_given_up and (not self._is_prepared or session.new or session.dirty or session.deleted):
            await self._flush_for_commit()
            self._is_prepared = True

    async def _flush_for_commit(self) -> None:
        # This raises if the handler ignored a failed flush.
        await session_connection(self.target)
        call_before_commit(self.target)
        self.target.flush()

    async def finish(self) -> None:
        while (inner := self.target.get_nested_transaction()) not in (None, self.nested):
            inner.commit()
        savepoint = self.bound.get_nested_transaction()
        try:
            # The first listeners have run, and the others wait for the real commit.
            with (
                intercepted(self.target, "before_commit"),
                intercepted(self.target, "after_commit"),
                _noting_lost_savepoint(self._transaction),
            ):
                self.nested.commit()
        except Exception:
            if savepoint is None or savepoint.is_active or self.bound.get_nested_transaction() is not savepoint:
                raise
            # The transaction has failed or ended, which the guard deals with. This sends no SQL.
            savepoint.rollback()
            self.nested.close()
        self._objects.remember(self.target)

    async def check(self) -> None:
        await self._flush_for_commit()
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
        route = self.target.get_bind

        async def get_bind(*arguments: Any, **options: Any) -> Any:
            # A reader cannot see the work of a deferred commit.
            with as_if_flushing(self.target) if self.committed or self._follows_another else nullcontext():
                return route(*arguments, **options)

        with (
            super().methods_replaced(),
            _replaced(self.target, get_bind=get_bind),
            _replaced(self.bound, commit=self.commit, rollback=self.rollback),
        ):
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
