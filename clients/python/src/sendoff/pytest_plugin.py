"""Fixtures for pytest. A suite asks for them with `pytest_plugins = ["sendoff.pytest_plugin"]`."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest

from . import Message, Worker, _testing, aio
from ._drivers import blocking, database
from ._worker.nesting import is_inside_transaction

__all__ = ["AsyncOutbox", "Outbox", "sendoff_aio_outbox", "sendoff_connection", "sendoff_outbox", "sendoff_worker"]


@dataclass(frozen=True)
class Outbox:
    worker: Worker
    connection: Any

    def sent(self, topic: str | None = None) -> list[Message]:
        return blocking(_sent)(self.connection, topic)

    def drain(self, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        return self.worker.drain(self.connection, advance=advance, attempt=attempt)


@dataclass(frozen=True)
class AsyncOutbox:
    worker: aio.Worker
    connection: Any

    async def sent(self, topic: str | None = None) -> list[Message]:
        return await _sent(self.connection, topic)

    async def drain(self, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        return await self.worker.drain(self.connection, advance=advance, attempt=attempt)


@pytest.fixture
def sendoff_worker(request: pytest.FixtureRequest) -> Any:
    """The application's worker. Override it, unless you use pytest-django."""
    _require_django(request)
    from .django import worker

    return worker


@pytest.fixture
def sendoff_connection(request: pytest.FixtureRequest, sendoff_worker: Any) -> Any:
    """The test's connection or session. Override it, unless you use pytest-django."""
    _require_django(request)
    from django.db import connections

    request.getfixturevalue("db")
    return connections[sendoff_worker.using]


@pytest.fixture
def sendoff_outbox(sendoff_worker: Worker, sendoff_connection: Any) -> Outbox:
    """Empties Sendoff's tables, and offers `sent` and `drain`."""
    blocking(_empty)(sendoff_connection)
    return Outbox(sendoff_worker, sendoff_connection)


@pytest.fixture
async def sendoff_aio_outbox(sendoff_worker: aio.Worker, sendoff_connection: Any) -> AsyncOutbox:
    """The asynchronous version of `sendoff_outbox`, for AnyIO or pytest-asyncio's auto mode."""
    await _empty(sendoff_connection)
    return AsyncOutbox(sendoff_worker, sendoff_connection)


def _require_django(request: pytest.FixtureRequest) -> None:
    if not request.config.pluginmanager.has_plugin("django"):
        pytest.fail(f"define the fixture {request.fixturename} in conftest.py", pytrace=False)


async def _empty(connection: Any) -> None:
    async with _transaction(connection):
        await _testing.reset(connection)


async def _sent(connection: Any, topic: str | None) -> list[Message]:
    async with _transaction(connection):
        return await _testing.sent(connection, topic)


@asynccontextmanager
async def _transaction(connection: Any) -> AsyncIterator[None]:
    """Joins the test's transaction, but leaves none open: a later drain would then commit nothing."""
    is_nested = await is_inside_transaction(connection)
    db = await database(connection)
    async with nullcontext() if is_nested else db.transaction():
        yield
