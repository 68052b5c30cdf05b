"""Runs deliveries as tasks of the current event loop."""

import asyncio
import contextvars
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from .delivery import Delivery
from .handling import Resources
from .pools import Limits
from .session import END_SECONDS_MAX

# A handler's error, and its context variables, which the log of that error may show.
Outcome = tuple[BaseException | None, contextvars.Context]


class Tasks:
    def __init__(self, resources: Resources, limits: Limits) -> None:
        self._resources = resources
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Delivery, asyncio.Task[Outcome]] = {}
        # The tasks that watch handlers or end their sessions. The event loop keeps only weak references.
        self._helpers: set[asyncio.Task[None]] = set()
        self._closed = False

    @property
    def is_full(self) -> bool:
        return len(self._tasks) >= self._limits.concurrency

    def submit(self, work: Callable[[], Coroutine[Any, Any, str | None]]) -> Future[str | None]:
        """Runs `work` where a handler would run. Any thread may call it."""
        return asyncio.run_coroutine_threadsafe(work(), self._loop)

    def deliver(self, delivery: Delivery) -> None:
        """Any thread may call it."""
        self._loop.call_soon_threadsafe(self._begin, delivery, context=contextvars.Context())

    def abandon(self) -> None:
        """Any thread may call it."""
        self._loop.call_soon_threadsafe(self._abandon)

    def _abandon(self) -> None:
        for delivery in self._tasks:
            if delivery.abandon():
                self._end(delivery)

    def close(self) -> set[asyncio.Task[None]]:
        """Abandons the handlers that are still running. Returns tasks that end once those have rolled back."""
        self._closed = True
        self._abandon()
        return self._helpers

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._helpers.add(task := self._loop.create_task(work))
        task.add_done_callback(self._helpers.discard)
        return task

    def _end(self, delivery: Delivery) -> None:
        async def end() -> None:
            # The driver needs a few turns of the loop to see the closed socket. Cancelled before that, it can hang.
            for _ in range(5):
                await asyncio.sleep(0.01)
            if not delivery.is_ending:
                task.cancel()
            await delivery.end_session(self._resources.enter)

        task = self._tasks[delivery]
        self._loop.call_later(END_SECONDS_MAX, self._spawn(end()).cancel)

    def _begin(self, delivery: Delivery) -> None:
        if not (self._closed or delivery.is_refused(self._tasks, self._limits)):
            self._tasks[delivery] = self._loop.create_task(self._work(delivery))
            self._spawn(self._watch(delivery))

    async def _work(self, delivery: Delivery) -> Outcome:
        return await delivery.apply(self._resources), contextvars.copy_context()

    async def _watch(self, delivery: Delivery) -> None:
        task = self._tasks[delivery]
        try:
            while not task.done():
                if delivery.expire():
                    self._end(delivery)
                await asyncio.wait([task], timeout=None if delivery.abandoned else delivery.deadline - time.monotonic())
            error, variables = task.result()
            variables.run(delivery.finish, error)
        except asyncio.CancelledError as cancelled:
            # The application cancels all tasks, as `asyncio.run` does at its end. The handler is not at fault.
            delivery.release(cancelled)
            raise
        finally:
            del self._tasks[delivery]
