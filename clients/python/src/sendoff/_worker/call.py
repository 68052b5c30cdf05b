"""A delivery whose handler holds no transaction. Nothing can undo its effects, so it is answered only once it returns."""

from collections.abc import AsyncIterator, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any

from .._drivers import Database
from .._errors import RetryAfter
from .delivery import Delivery
from .handling import Resources
from .pools import Limits
from .session import Session


class Call(Delivery):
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
            return await resources.enter(stack)

        return await super().apply(replace(resources, enter=enter))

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
        finally:
            self.is_ending = False

    def _waits_for_handler(self) -> bool:
        return True
