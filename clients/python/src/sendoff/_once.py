"""Applies messages once: admits them and calls the handler in one transaction."""

import copy
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from typing import Any

from . import _values
from ._calls import Apply, call, check_runs
from ._claims import Claims, check_claims
from ._commits import defer_commits
from ._drivers import Database, check_synchronous, database, package_names, resolve, writable
from ._errors import InvalidInput, Reject
from ._guard import guard
from ._inbox import record
from ._late import tolerating
from ._log import log
from ._message import Message
from ._stand_in import Bypassed

Enter = Callable[[AsyncExitStack], Awaitable[Any]]
# Runs in the transaction, once the handler is known not to have ended it.
After = Callable[[Database, Message], Awaitable[None]]


_FIRST_CONNECTION_SECONDS_MAX = 5


def entering(connect: Callable[[], Any], instead: str) -> Enter:
    first, has_tried = threading.Lock(), threading.Event()

    async def enter(stack: AsyncExitStack) -> Any:
        # MySQL's C library can crash if threads open its first connections at once.
        if not first.acquire(blocking=False):
            has_tried.wait(_FIRST_CONNECTION_SECONDS_MAX)
        try:
            opened = connect()
        finally:
            has_tried.set()
        if inspect.iscoroutine(opened):
            opened.close()
            raise InvalidInput(f"connect is asynchronous; use {instead}")
        check_synchronous(opened)
        return stack.enter_context(opened)

    return enter


def entering_async(connect: Callable[[], Any]) -> Enter:
    async def enter(stack: AsyncExitStack) -> Any:
        opened = connect()
        if not hasattr(opened, "__aenter__"):
            opened = await resolve(opened)
        if hasattr(opened, "__aenter__"):
            connection = await stack.enter_async_context(opened)
            if "asyncpg" in package_names(connection):
                stack.callback(_free_if_closed, connection)
            return connection
        stack.push_async_callback(lambda: resolve(opened.close()))
        return opened

    return enter


def _free_if_closed(connection: Any) -> None:
    """After a protocol error, older versions of asyncpg close a connection but never free its place in the pool."""
    # Any call fails if the pool has already taken the connection back.
    with suppress(Exception):
        if connection.is_closed():
            connection.terminate()


class Attempt:
    """One try at applying messages. Subclasses change its transaction, and watch the calls of the handler."""

    claims: Claims = ()
    # The transaction could not begin, and the pool's next connection may work.
    has_stale_connection = False
    # A hook has used the handler's connection. A new connection or transaction could lack the tenant that it set.
    shares_connection_with_hook = False
    # Lets another handler enter `context.transaction` while this one hangs there.
    end_turn: Callable[[], None] | None = None

    def transaction(self, db: Database) -> AbstractAsyncContextManager[None]:
        return db.transaction()

    def write_turn(self, is_async: bool) -> AbstractAsyncContextManager[None]:
        """Encloses the transaction that completes a call."""
        return nullcontext()

    def entering_hook(self) -> AbstractContextManager[None]:
        """Encloses the application's code that runs before there is a connection."""
        return nullcontext()

    def calling(self) -> None:
        """Runs before each call of the handler."""

    async def keep_results(self, db: Database, applied: Sequence[Message]) -> None:
        """Runs after the claims were checked, and just before the commit."""

    def failed_after_commit(self, consumer: str, first: Message, error: BaseException) -> None:
        log.error(
            "consumer %s: the transaction of message %r from %r is applied, but failed after its commit; "
            "that part does not run again",
            *(consumer, first.id, first.source),
            exc_info=error,
        )


class Consumer:
    """A handler, and its name in the inbox."""

    def __init__(self, name: str, apply: Apply) -> None:
        self.name = _values.name("consumer", name)
        self._apply = check_runs(apply)
        self._after: After | None = None
        self._needs_real_connection = threading.Event()
        self._final_rejections: dict[tuple[str, str], Reject] = {}

    def variant(self, name: str, apply: Apply, after: After) -> Consumer:
        """Another name and wrapper for the same handler."""
        other = copy.copy(self)
        other.name, other._apply, other._after = name, apply, after
        return other

    async def apply_once(self, enter: Enter, messages: Sequence[Message], attempt: Attempt) -> None:
        def may_repeat() -> bool:
            return not attempt.shares_connection_with_hook

        with suppress(Bypassed):
            return await tolerating(lambda: self._try(enter, messages, attempt), may_repeat)
        log.warning("consumer %s needs the real connection; its handler runs again, and must not commit", self.name)
        self._needs_real_connection.set()
        await tolerating(lambda: self._try(enter, messages, attempt), may_repeat)

    async def _try(self, enter: Enter, messages: Sequence[Message], attempt: Attempt) -> None:
        db = None
        try:
            async with StrictStack() as stack:
                connection = await enter(stack)
                db = await database(connection)
                async with attempt.transaction(db):
                    await self._apply_new(connection, db, messages, attempt)
        except Exception as error:
            if db is None or not db.committed:
                raise
            db.errors_after_commit.append(error)
        for late in db.errors_after_commit:
            attempt.failed_after_commit(self.name, messages[0], late)

    async def _apply_new(self, connection: Any, db: Database, messages: Sequence[Message], attempt: Attempt) -> None:
        applied = []
        for message in messages:
            claims = attempt.claims if message is messages[-1] else ()
            if not await record(await writable(db.connection), self.name, message.source, message.id):
                await check_claims(db, claims)
                continue

            may_stand_in = not self._needs_real_connection.is_set()
            with self._keeping_final_rejection(message, is_shared=len(messages) > 1):
                guarded = guard(db, self.name, message, claims, may_stand_in)
                async with guarded, defer_commits(connection, db, may_stand_in) as given:
                    attempt.calling()
                    await call(self._apply, given, message)

            if self._after:
                await self._after(db, message)
            applied.append(message)

        await attempt.keep_results(db, applied)

    @contextmanager
    def _keeping_final_rejection(self, message: Message, is_shared: bool) -> Iterator[None]:
        """After a shared transaction fails, the relay sends each message again. Only then can one be quarantined."""
        key = message.source, message.id
        try:
            if earlier := self._final_rejections.pop(key, None):
                raise earlier
            yield
        except Reject as rejection:
            if is_shared and rejection._is_final:
                self._final_rejections[key] = rejection
            raise


class StrictStack(AsyncExitStack):
    """The application's context manager must not swallow a failure."""

    async def __aexit__(self, *details: object) -> None:
        await super().__aexit__(*details)  # type: ignore[arg-type]
