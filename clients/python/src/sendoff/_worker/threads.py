"""Runs deliveries on threads. They are daemons, so that a handler that hangs cannot keep the application alive."""

import contextvars
import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from typing import Any

from .._drivers import run
from . import forks
from .delivery import Delivery
from .handling import Resources
from .pools import Limits
from .session import END_SECONDS_MAX


@dataclass
class _Job:
    thread_id: int = 0
    ender: threading.Thread | None = None


class Threads:
    def __init__(
        self, resources: Resources, limits: Limits, shortest_timeout: float, clean_up: Callable[[], None]
    ) -> None:
        self._resources = resources
        self._limits = limits
        self._shortest_timeout = shortest_timeout
        self._clean_up = clean_up
        self._lock = threading.Lock()
        self._jobs: dict[Delivery, _Job] = {}
        # There is a thread for each job, so nothing waits here for long.
        self._queue: queue.SimpleQueue[tuple[Delivery, _Job] | None] = queue.SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._closed = threading.Event()
        self._spawn(self._watch)

    @property
    def is_full(self) -> bool:
        return len(self._jobs) >= self._limits.concurrency

    def submit(self, work: Callable[[], Coroutine[Any, Any, str | None]]) -> Future[str | None]:
        """Runs `work` where a handler would run. It must not raise."""
        future = Future[str | None]()

        def main() -> None:
            with forks.delayed() if self._limits.is_sqlite else nullcontext():
                future.set_result(run(work()))

        self._spawn(main)
        return future

    def deliver(self, delivery: Delivery) -> None:
        with self._lock:
            if self._closed.is_set() or delivery.is_refused(self._jobs, self._limits):
                return
            if len(self._threads) <= len(self._jobs):
                try:
                    self._threads.append(self._spawn(self._work))
                except RuntimeError as error:
                    return delivery.release(error)
            job = self._jobs[delivery] = _Job()
            self._queue.put((delivery, job))

    def abandon(self) -> None:
        with self._lock:
            for delivery, job in self._jobs.items():
                if delivery.abandon():
                    self._end(delivery, job)

    def close(self) -> None:
        """Abandons the handlers that are still running."""
        self._closed.set()
        self.abandon()
        with self._lock:
            busy = {job.thread_id for job in self._jobs.values()}
            enders = [job.ender for job in self._jobs.values() if job.ender]
        for _ in self._threads:
            self._queue.put(None)
        deadline = time.monotonic() + 1
        for thread in enders + [thread for thread in self._threads if thread.ident not in busy]:
            thread.join(max(0, deadline - time.monotonic()))

    def _spawn(self, target: Callable[[], None]) -> threading.Thread:
        def main() -> None:
            try:
                target()
            finally:
                self._clean_up()

        thread = threading.Thread(target=main, name="sendoff-worker", daemon=True)
        thread.start()
        return thread

    def _work(self) -> None:
        while taken := self._queue.get():
            contextvars.Context().run(self._run, *taken)
            # An idle thread must not keep its last message in memory.
            del taken

    def _run(self, delivery: Delivery, job: _Job) -> None:
        job.thread_id = threading.get_ident()
        with forks.delayed() if self._limits.is_sqlite and delivery.subscriber.transaction else nullcontext():
            error = run(delivery.apply(self._resources))
        with self._lock:
            ender = job.ender
            if ender is None:
                # Before the answer, so that the next delivery finds this thread free.
                del self._jobs[delivery]
        if ender is not None:
            ender.join(END_SECONDS_MAX)
            with self._lock:
                del self._jobs[delivery]
        delivery.finish(error)

    def _watch(self) -> None:
        # A delivery that arrives during the wait cannot expire before it ends.
        wait = self._shortest_timeout
        while not self._closed.wait(max(wait, 0.01)):
            wait = min([self._shortest_timeout, *self._expire()])

    def _expire(self) -> list[float]:
        """Returns the seconds that each of the other deliveries has left."""
        with self._lock:
            frames = sys._current_frames()
            for delivery, job in self._jobs.items():
                frame = frames.get(job.thread_id)
                if delivery.expire(traceback.walk_stack(frame) if frame else ()):
                    self._end(delivery, job)
            # They would keep every thread's variables alive.
            frames.clear()
            return [delivery.deadline - time.monotonic() for delivery in self._jobs if not delivery.abandoned]

    def _end(self, delivery: Delivery, job: _Job) -> None:
        # Connecting must not delay other timeouts. Python 3.12 starts no thread during its exit.
        with suppress(RuntimeError):
            job.ender = self._spawn(lambda: run(delivery.session.end(self._resources.enter)))
