"""psycopg 3, with its pipelines and raw cursors."""

from contextlib import suppress
from typing import Any

from .base import Database, Isolation, Row, number_placeholders, sync_pipeline


class Psycopg(Database):
    advice = "use `with connection.transaction()`"

    def _queues_statements(self) -> bool:
        return True

    def _cursor(self) -> Any:
        return self.connection.cursor(row_factory=lambda _: tuple)

    def _placeholders(self, sql: str) -> str:
        is_raw = any("RawCursor" in base.__name__ for base in getattr(self.connection.cursor_factory, "__mro__", ()))
        return number_placeholders(sql, "$") if is_raw else super()._placeholders(sql)

    async def _run(self, sql: str, parameters: Row, fetch: bool) -> Any:
        if sql.startswith("ROLLBACK"):
            await self._before_rollback()
        result = await super()._run(sql, parameters, fetch)
        # Messages may stay in the pipeline, but the caller of a statement such as COMMIT needs its outcome.
        if not parameters:
            await sync_pipeline(self.connection)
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
            await sync_pipeline(self.connection)
