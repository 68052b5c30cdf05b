"""A delivery whose handler holds no transaction. Nothing can undo its effects, so it is answered only once it returns."""

from asyncio import CancelledError, wrap_future
from collections.abc import AsyncIterator, Collection
from concurrent.futures import Future, InvalidStateError
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any

from .._drivers import Database, database, package_names, resolve
from .._errors import RetryAfter
from .._once import Enter
from . import read_only
from .checks import checking
from .delivery import Delivery
from .handling import STALE_CONNECTIONS_MAX, Resources
from .lost_connections import is_connection_loss
from .nesting import is_inside_transaction
from .pools import Limits
from .session import Session


class Call(Delivery):
    # A scoped session may bring writes that a rollback would lose.
    _has_earlier_work = False
    _turn: Future[None] | None = None

    def is_refused(self, running: Collection[Delivery], limits: Limits) -> bool:
        """A relay that was restarted does not know of its predecessor's deliveries."""
        is_running = any(other.claims[0][0] == self.claims[0][0] for other in running)
        if is_running:
            self._answer(RetryAfter(timedelta(seconds=1)), ())
        return is_running

    async def apply(self, resources: Resources) -> BaseException | None:
        async def enter(stack: AsyncExitStack) -> Any:
            self._check()
            # If its transaction cannot begin, the relay checks whether the database is up.
            self._failure = "disconnected"
            connection = await resources.enter(stack)
            self._has_earlier_work = "sqlalchemy" in package_names(connection) and await is_inside_transaction(
                connection
            )
            return connection

        error = await super().apply(replace(resources, enter=enter))
        if self._failure != "unavailable" and not self.abandoned and read_only.is_refusal(error):
            with suppress(Exception, CancelledError):
                await self._discard_read_only(resources)
        elif self._failure == "failed" and not self.abandoned and is_connection_loss(error):
            self._failure = "disconnected"
            # Only the first lost connection uses no attempt, so the retry must not meet the pool's next dead one.
            with suppress(Exception, CancelledError):
                await resolve(resources.discard_dead_connections())
        return error

    async def _discard_read_only(self, resources: Resources) -> None:
        """The handler has used the pool itself, and has returned the connection that refused its write."""
        for _ in range(STALE_CONNECTIONS_MAX):
            async with AsyncExitStack() as stack:
                stack.push_async_callback(lambda: resolve(resources.forget()))
                db = await database(await resources.enter(stack))
                async with checking(db):
                    if not await read_only.refuses_writes(db):
                        return

                self._failure = "unavailable"
                await read_only.discard(db)

    @asynccontextmanager
    async def write_turn(self, is_async: bool) -> AsyncIterator[None]:
        """On SQLite, the relay spaces out all workers' transactions, so that the application can write too."""
        if not self._takes_turns:
            yield
            return

        turn: Future[None] = Future()
        self._turn = turn
        self._check()
        self._send({"type": "turn", "id": self._id})
        try:
            if is_async:
                await wrap_future(turn)
            else:
                turn.result()
            yield
        finally:
            self._send({"type": "turn_ended", "id": self._id})

    def grant_turn(self) -> None:
        if turn := self._turn:
            with suppress(InvalidStateError):
                turn.set_result(None)

    async def end_session(self, enter: Enter) -> None:
        # A handler that waits for its turn then finds that it has been abandoned.
        self.grant_turn()
        await super().end_session(enter)

    @asynccontextmanager
    async def transaction(self, db: Database) -> AsyncIterator[None]:
        self._check()
        self.session = Session()
        # SQLAlchemy drops all dead connections at once, and its session may have lost the handler's earlier writes.
        self.has_stale_connection = db.dialect != "sqlite" and not hasattr(db, "bound")
        try:
            async with super().transaction(db):
                self.has_stale_connection = False
                yield
        except Exception:
            # The connection was read-only.
            self.has_stale_connection |= self._failure == "unavailable" and not self._has_earlier_work
            raise
        finally:
            self.is_ending = False

    def _waits_for_handler(self) -> bool:
        return True
