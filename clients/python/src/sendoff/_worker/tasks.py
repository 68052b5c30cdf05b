"""Runs deliveries as tasks of the current event loop."""

import asyncio
import time

from .._guard import Enter
from .delivery import Delivery
from .pools import Limits


class Tasks:
    def __init__(self, enter: Enter, limits: Limits) -> None:
        self._enter = enter
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Delivery, asyncio.Task[None]] = {}
        self._timers: dict[Delivery, asyncio.TimerHandle] = {}
        self._closed = False

    def deliver(self, delivery: Delivery) -> None:
        """Any thread may call it."""
        self._loop.call_soon_threadsafe(self._begin, delivery)

    async def close(self) -> None:
        """Abandons the handlers that are still running, and gives them a moment to roll back."""
        self._closed = True
        for delivery, task in self._tasks.items():
            if not delivery.abandoned:
                delivery.abandoned = True
                task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=1)

    def _begin(self, delivery: Delivery) -> None:
        if not (self._closed or delivery.is_refused(self._tasks, self._limits)):
            self._tasks[delivery] = self._loop.create_task(self._work(delivery))

    async def _work(self, delivery: Delivery) -> None:
        self._watch(delivery)
        error = await delivery.apply(self._enter)
        del self._tasks[delivery]
        if timer := self._timers.pop(delivery, None):
            timer.cancel()
        delivery.finish(error)

    def _watch(self, delivery: Delivery) -> None:
        if delivery.expire():
            self._tasks[delivery].cancel()
        elif not delivery.abandoned:
            self._timers[delivery] = self._loop.call_later(delivery.deadline - time.monotonic(), self._watch, delivery)
