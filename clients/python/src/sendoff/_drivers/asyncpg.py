"""asyncpg, which does not follow the DB-API."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from .base import Database, Row, number_placeholders


class Asyncpg(Database):
    advice = "use `async with connection.transaction()`"

    @property
    def runs_scripts(self) -> bool:
        return True

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        method = self.connection.fetch if fetch else self.connection.execute
        return await method(number_placeholders(sql, "$") if parameters else sql, *parameters)

    async def in_transaction(self) -> bool:
        return bool(self.connection.is_in_transaction())

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        async with self.connection.transaction():
            yield
        self.committed = not self.connection.is_in_transaction()
