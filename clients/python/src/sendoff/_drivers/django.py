"""Django's connections, whose transactions are `atomic` blocks."""

import functools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any

from .base import Database


class Django(Database):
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
