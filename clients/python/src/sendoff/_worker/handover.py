"""Passes the connections that Django and SQLAlchemy keep for a thread to the thread that replaces it."""

import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from typing import Any
from weakref import WeakSet

from .._drivers import database, package_names, run
from .._once import Enter
from .instances import classes, instances

# Gives the connections to the thread that calls it.
Adopt = Callable[[], None]


class Handover:
    def __init__(self) -> None:
        found = instances(classes("sqlalchemy.engine", "Engine") + classes("sqlalchemy.orm", "scoped_session"))
        thread_pools = tuple(classes("sqlalchemy.pool", "SingletonThreadPool"))
        self._engines = WeakSet(one for one in found if isinstance(vars(one).get("pool"), thread_pools))
        registries = tuple(classes("sqlalchemy.util", "ThreadLocalRegistry"))
        self._sessions = WeakSet(one for one in found if isinstance(vars(one).get("registry"), registries))
        self._pool_needs_same_thread: bool | None = None

    def inspect_sqlite_pool(self, enter: Enter) -> None:
        """Finds out, once, whether the worker's pool keeps a connection that only the current thread can use."""

        async def borrow() -> Any:
            async with AsyncExitStack() as stack:
                return (await database(await enter(stack))).driver

        if self._pool_needs_same_thread is None:
            # The handler's own attempt to connect reports any error.
            with suppress(BaseException):
                driver = run(borrow())
                self._pool_needs_same_thread = _refuses_other_threads(driver) and run(borrow()) is driver

    def release(self) -> Adopt | None:
        """Takes the current thread's connections from it. Returns None if one of them cannot move."""
        for session in self._sessions:
            # The session of an ended thread would keep its connection until the next garbage collection.
            with suppress(Exception):
                session.remove()
        slots = [engine.pool._conn for engine in self._engines]
        records = [(slot, slot.current) for slot in slots if hasattr(slot, "current")]
        drivers = (getattr(record(), "dbapi_connection", None) for _, record in records)
        if self._pool_needs_same_thread or any(map(_refuses_other_threads, drivers)):
            return None
        wrappers = _release_django()

        def adopt() -> None:
            for slot, record in records:
                slot.current = record
            for alias, wrapper in wrappers.items():
                # Unlike `inc_thread_sharing`, this keeps Django's check against use by other threads.
                wrapper._thread_ident = threading.get_ident()
                sys.modules["django.db"].connections[alias] = wrapper

        return adopt


def _release_django() -> dict[str, Any]:
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return {}
    wrappers = {alias: connections[alias] for alias in list(connections) if hasattr(connections._connections, alias)}
    for alias in wrappers:
        del connections[alias]
    return wrappers


def _refuses_other_threads(driver: Any) -> bool:
    """sqlite3 has no way to read or change `check_same_thread` on an open connection."""
    if "sqlite3" not in package_names(driver):
        return False
    with ThreadPoolExecutor(1) as other:
        return "same thread" in str(other.submit(driver.cursor).exception())
