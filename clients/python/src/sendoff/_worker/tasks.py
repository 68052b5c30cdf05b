"""Runs deliveries as tasks of the current event loop."""

import asyncio
import time

from .delivery import Delivery
from .handling import Resources
from .pools import Limits
from .session import END_SECONDS_MAX


class Tasks:
    def __init__(self, resources: Resources, limits: Limits) -> None:
        self._resources = resources
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Delivery, asyncio.Task[None]] = {}
        self._timers: dict[Delivery, asyncio.TimerHandle] = {}
        self._enders: set[asyncio.Task[None]] = set()
        self._closed = False

    def deliver(self, delivery: Delivery) -> None:
        """Any thread may call it."""
        self._loop.call_soon_threadsafe(self._begin, delivery)

    def abandon(self) -> None:
        """Any thread may call it."""
        self._loop.call_soon_threadsafe(self._abandon)

    def _abandon(self) -> None:
        for delivery in self._tasks:
            if delivery.abandon():
                self._end(delivery)

    async def close(self) -> None:
        """Abandons the handlers that are still running, and gives them a moment to roll back."""
        self._closed = True
        self._abandon()
        if tasks := [*self._tasks.values(), *self._enders]:
            await asyncio.wait(tasks, timeout=1)

    def _end(self, delivery: Delivery) -> None:
        async def end() -> None:
            # The driver needs a few turns of the loop to see the closed socket. Cancelled before that, it can hang.
            for _ in range(5):
                await asyncio.sleep(0.01)
            if not delivery.is_ending:
                task.cancel()
            await delivery.session.end(self._resources.enter)

        task = self._tasks[delivery]
        self._enders.add(ender := self._loop.create_task(end()))
        ender.add_done_callback(self._enders.discard)
        self._loop.call_later(END_SECONDS_MAX, ender.cancel)

    def _begin(self, delivery: Delivery) -> None:
        if not (self._closed or delivery.is_refused(self._tasks, self._limits)):
            self._tasks[delivery] = self._loop.create_task(self._work(delivery))

    async def _work(self, delivery: Delivery) -> None:
        self._watch(delivery)
        error = await delivery.apply(self._resources)
        del self._tasks[delivery]
        if timer := self._timers.pop(delivery, None):
            timer.cancel()
        delivery.finish(error)

    def _watch(self, delivery: Delivery) -> None:
        if delivery.expire():
            self._end(delivery)
        elif not delivery.abandoned:
            self._timers[delivery] = self._loop.call_later(delivery.deadline - time.monotonic(), self._watch, delivery)
