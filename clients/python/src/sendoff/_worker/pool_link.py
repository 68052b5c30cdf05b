"""Answers the relay's questions about the application's pool."""

from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import AsyncExitStack, suppress

from .._drivers import Database, database, decode, resolve
from .._log import log
from .._progress import Send
from .._settings import settings
from . import urls
from .checks import checking
from .handling import Resources
from .session import Session
from .tasks import Tasks
from .threads import Threads

# No delivery starts during these waits.
_PROBE_SECONDS_MAX = 2
_URL_SECONDS_MAX = 3


class PoolLink:
    def __init__(
        self,
        environment: dict[str, str],
        read_url: Callable[[], Awaitable[str | None]],
        resources: Resources,
        runner: Threads | Tasks,
    ) -> None:
        self.environment = environment
        self._read_url = read_url
        self._resources = resources
        self._runner = runner
        self._pending: dict[str, Future[str | None]] = {}
        self._has_warned = False
        url = environment.get("SENDOFF_POOL_URL") or environment.get("SENDOFF_STORE", "")
        self.server = urls.server(url)
        self.description = {"dialect": urls.dialect(url), "schema": settings.schema}

    def probe(self, sql: str, send: Send) -> None:
        def answer(future: Future[str | None]) -> None:
            send({"type": "probe", "value": _result(future, 0)})

        # With a concurrency of 1, the application may have a single connection. So the probe takes a handler's turn.
        if self._runner.is_full or not (future := self._submit("probe", lambda: self._query(sql))):
            return send({"type": "probe"})
        future.add_done_callback(answer)
        _result(future, _PROBE_SECONDS_MAX)

    def refresh_url(self) -> str | None:
        """Reads the pool's URL again, and keeps it for the next relay."""
        # SQLite has no login, and the working directory may have changed.
        if self.description["dialect"] == "sqlite" or not (future := self._submit("url", self._read_url)):
            return None
        if url := _result(future, _URL_SECONDS_MAX):
            if self.environment.get("SENDOFF_STORE", "") == self.environment.get("SENDOFF_POOL_URL"):
                self.environment["SENDOFF_STORE"] = url
            self.environment["SENDOFF_POOL_URL"] = url
        return url

    def close(self) -> None:
        """An asynchronous pool cannot close while a probe has its connection."""
        if isinstance(self._runner, Tasks):
            for future in list(self._pending.values()):
                future.cancel()

    def _submit(self, kind: str, work: Callable[[], Awaitable[str | None]]) -> Future[str | None] | None:
        """Returns None if the last work of this kind still hangs, or if no thread can start."""

        async def attempt() -> str | None:
            # The relay asks again.
            with suppress(BaseException):
                return await work()
            return None

        if kind not in self._pending or self._pending[kind].done():
            with suppress(RuntimeError):
                self._pending[kind] = self._runner.submit(attempt)
                return self._pending[kind]
        return None

    async def _query(self, sql: str) -> str | None:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(lambda: resolve(self._resources.forget()))
            db = await database(await self._resources.enter(stack))
            stack.enter_context(Session().held(db))
            if not self._has_warned and (problem := await self._find_problem(db)):
                self._has_warned = True
                log.warning(problem)
            async with checking(db):
                [(value,)] = await db.query(sql)
        return None if value is None else str(decode(value))

    async def _find_problem(self, db: Database) -> str | None:
        # A function that opens connections shows its dialect only now.
        if (assumed := self.description["dialect"]) not in (None, db.dialect):
            return f"the application's pool uses {db.dialect}, but the worker's store uses {assumed}; correct `store`"
        if db.dialect == "sqlite" and (_defers(db) or await db.query("PRAGMA busy_timeout") == [(0,)]):
            return (
                'beside a worker, SQLite transactions that read and then write can fail with "database is locked"; '
                "begin them with BEGIN IMMEDIATE, and give connections a timeout"
            )
        return None


def _defers(db: Database) -> bool:
    """Whether SQLite transactions begin without the write lock. By default, Python begins at the first write."""
    if hasattr(db.connection, "vendor"):
        return getattr(db.connection, "transaction_mode", None) in (None, "DEFERRED")
    return getattr(db.driver, "autocommit", None) is False


def _result(future: Future[str | None], seconds: float) -> str | None:
    with suppress(Exception):
        return future.result(seconds)
    return None
