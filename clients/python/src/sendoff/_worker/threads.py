"""Runs deliveries on threads. They are daemons, so that a handler that hangs cannot keep the application alive.

A thread runs one delivery and then starts its replacement, because nothing else clears `threading.local` values.
"""

import contextvars
import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._drivers import run
from . import forks
from .delivery import Delivery
from .handling import Resources
from .handover import Adopt, Handover
from .pools import Limits
from .session import END_SECONDS_MAX


@dataclass
class _Job:
    thread_id: int = 0
    ender: threading.Thread | None = None


class Threads:
    def __init__(
        self,
        resources: Resources,
        limits: Limits,
        shortest_timeout: float,
        handover: Handover,
        clean_up: Callable[[], None],
    ) -> None:
        self._resources = resources
        self._limits = limits
        self._shortest_timeout = shortest_timeout
        self._handover = handover
        self._clean_up = clean_up
        self._lock = threading.Lock()
        self._jobs: dict[Delivery, _Job] = {}
        # Counts the unfinished work of `submit`.
        self._submitted = 0
        # There is a thread for each job, so nothing waits here for long.
        self._queue: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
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
            with self._using_pool():
                result = run(work())
            with self._lock:
                self._submitted -= 1
            future.set_result(result)

        with self._lock:
            if self._closed.is_set():
                raise RuntimeError("the worker has stopped")
            self._enqueue(main)
            self._submitted += 1
        return future

    def deliver(self, delivery: Delivery) -> None:
        with self._lock:
            if self._closed.is_set() or delivery.is_refused(self._jobs, self._limits):
                return
            job = _Job()
            try:
                self._enqueue(partial(self._run, delivery, job))
            except RuntimeError as error:
                return delivery.release(error)
            self._jobs[delivery] = job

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

    def _enqueue(self, work: Callable[[], None]) -> None:
        """The caller holds the lock."""
        if len(self._threads) <= len(self._jobs) + self._submitted:
            self._threads.append(self._spawn(self._work))
        self._queue.put(work)

    def _work(self, adopt: Adopt = lambda: None) -> None:
        adopt()
        while work := self._queue.get():
            contextvars.Context().run(work)
            # An idle thread must not keep its last message in memory.
            del work
            # If the replacement fails, as during Python's exit, this thread must serve the queue.
            with suppress(Exception):
                if self._replace_thread():
                    return

    def _replace_thread(self) -> bool:
        """Returns whether a new thread has taken over the current thread's place and connections."""
        current = threading.current_thread()
        if adopt := self._handover.release():
            with self._lock, suppress(RuntimeError):
                if not self._closed.is_set():
                    self._threads[self._threads.index(current)] = self._spawn(partial(self._work, adopt))
                    return True
            adopt()
        return False

    @contextmanager
    def _using_pool(self) -> Iterator[None]:
        with forks.delayed() if self._limits.is_sqlite else nullcontext():
            if self._limits.is_sqlite:
                self._handover.inspect_sqlite_pool(self._resources.enter)
            yield

    def _run(self, delivery: Delivery, job: _Job) -> None:
        job.thread_id = threading.get_ident()
        with self._using_pool() if delivery.subscriber.transaction else nullcontext():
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
        # Connecting must not delay other timeouts. Python starts no thread during its exit.
        with suppress(RuntimeError):
            job.ender = self._spawn(lambda: run(delivery.end_session(self._resources.enter)))
