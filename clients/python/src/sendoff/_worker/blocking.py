"""The worker for synchronous connections."""

import inspect
import os
import queue
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from datetime import datetime, timedelta
from typing import Any, Self

from .. import _values
from .._drivers import check_synchronous, run
from .._errors import InvalidInput, without_locals
from .._log import log
from .._message import Message
from .._once import entering
from . import exits, forks, pools, servers, wakeup
from .base import STOP_TIMEOUT, BaseWorker
from .drain import drain
from .handling import Resources
from .handover import Handover
from .signals import SIGNAL_CHECK_SECONDS, on_signal
from .subscriber import Handler, Subscriber
from .threads import Threads
from .turns import EndTurn, Turns

# gunicorn and Kubernetes kill a process 30 s after asking it to stop.
_EXIT_TIMEOUT = timedelta(seconds=25)
_THREAD_END_SECONDS_MAX = 10


class Worker(BaseWorker):
    """Runs subscribers on threads of this process, with the relay as its child."""

    _stopped: queue.SimpleQueue[None] | None = None

    def start(self) -> None:
        """Returns once the subscribers are registered, or after 10 s if the database is unreachable.

        In uWSGI's master it only registers them. The worker then starts in each process that uWSGI forks.
        """
        with without_locals():
            # `run` does not return, so no fork would follow it.
            if self._stopped is None and servers.must_defer_start():
                self._register_subscribers()
                servers.defer_start(self, self._start_after_fork)
            else:
                servers.warn_if_in_uwsgi_master()
                self._start()

    def _register_subscribers(self) -> None:
        """Raises what a start would raise, but takes no connection, calls no handler and leaves no thread behind."""
        earlier_threads = set(threading.enumerate())
        try:
            self._start(runs_handlers=False)
            self.stop(timedelta(0))
        finally:
            for thread in set(threading.enumerate()) - earlier_threads:
                if thread.name.startswith("sendoff-"):
                    thread.join(_THREAD_END_SECONDS_MAX)

    def _start_after_fork(self) -> None:
        # Only one process can have a port or a file.
        listens = self.listen or os.environ.get("SENDOFF_RELAY_LISTEN")
        writes_file = (self.to or os.environ.get("SENDOFF_TO", "")).startswith("file:")
        if (listens or writes_file) and not servers.is_first_uwsgi_process():
            return

        # The application's own hook may have started it.
        if not self.running:
            self._start(keeps_trying=True)

    def _start(self, *, runs_handlers: bool = True, keeps_trying: bool = False) -> None:
        self._check_stopped()
        if "db" in getattr(getattr(self._pool, "session_factory", None), "kw", {}):
            log.warning("Flask-SQLAlchemy's session needs an application context; use sendoff.flask.Worker")
        environment = run(self._relay_environment())
        limits, program = self._limits(environment), self._program()
        # `on_give_up` has a minute.
        shortest_timeout = min([60, *(subscriber.timeout for subscriber in self._subscribers)])
        resources, handover = self._resources(limits), Handover()
        self._threads = {
            kind: Threads(resources, limits, shortest_timeout, handover, self._clean_up) for kind in (True, False)
        }
        if not runs_handlers:
            # They now ignore the probe and the deliveries, which the stop releases without counting an attempt.
            for threads in self._threads.values():
                threads.close()

        self._relay = self._new_relay(program, environment, resources, self._threads)
        try:
            wakeup.start(self)
            self._relay.start(keeps_trying)
        except BaseException:
            self.stop(timedelta(0))
            raise
        exits.register(self, lambda: self.stop(_EXIT_TIMEOUT))

    def stop(self, timeout: timedelta = STOP_TIMEOUT) -> None:
        """Waits so long for running handlers, and then rolls them back. Their messages are delivered again."""
        seconds = _values.duration("timeout", timeout).total_seconds()
        servers.cancel_start(self)
        if (relay := self._relay) is None or relay.is_inherited:
            return
        try:
            relay.finish(seconds)
        finally:
            for threads in self._threads.values():
                threads.close()
            relay.stop()
            wakeup.stop(self)
            exits.unregister(self)
            self._relay = None
            if self._stopped:
                self._stopped.put(None)

    def run(self) -> None:
        """Starts the worker, and stops it at SIGINT or SIGTERM. Call it from the main thread."""
        self._check_stopped()
        # Unlike an event, this queue may be used in a signal handler.
        stopped = self._stopped = queue.SimpleQueue[None]()
        # Deliveries can begin before `start` returns.
        with on_signal(lambda: stopped.put(None)), self:
            while True:
                with suppress(queue.Empty):
                    return stopped.get(timeout=SIGNAL_CHECK_SECONDS)

    def drain(self, connection: Any, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        """For tests: runs the subscribers on this connection until no due message is left for them, without a relay.

        `advance` lets that much time pass for delays and deadlines. Handlers see `attempt`, and if the last one
        fails, `on_give_up` runs. Returns the number of calls.

        If the worker is started, it handles the committed messages. This call waits for that, and raises their error.
        """
        return self._drain(connection, advance, attempt)

    def run_tick(
        self, name: str, connection: Any, /, *, at: datetime, since: datetime | None = None, attempt: int = 1
    ) -> int:
        """For tests: runs one tick of the named schedule on this connection, and then drains as `drain` does."""
        return self._drain(connection, None, attempt, self._tick(name, at, since))

    def _drain(
        self, connection: Any, advance: timedelta | None, attempt: int, tick: tuple[Subscriber, Message] | None = None
    ) -> int:
        check_synchronous(connection)
        return run(drain(connection, self._drain_setup(connection, is_async=False), advance, attempt, tick))

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _resources(self, limits: pools.Limits) -> Resources:
        turns = Turns(threading.Semaphore, limits)

        @asynccontextmanager
        async def turn(subscriber: str) -> AsyncIterator[EndTurn | None]:
            # The thread whose turn it is may be waiting for this one's connection.
            async with turns.take(subscriber) if self._release_connection() else nullcontext() as end:
                with forks.delayed() if limits.is_sqlite else nullcontext():
                    yield end

        enter = entering(self._connect, "sendoff.aio.Worker")
        return Resources(
            enter,
            self._lend_pool,
            self._hooks(),
            False,
            turn,
            self._forget_session,
            request_scope=self._request_scope,
            message_scope=self._message_scope,
            has_connection=self._has_connection,
            may_have_write_lock=self._may_have_write_lock,
        )

    def _may_have_write_lock(self) -> bool:
        return pools.may_have_write_lock(self._pool)

    def _release_connection(self) -> bool:
        """Returns false if this thread keeps a connection, as a session with uncommitted work must."""
        return not self._has_connection()

    def _adopt(self, handler: Handler) -> Handler:
        if inspect.iscoroutinefunction(handler):
            raise InvalidInput("the handler is asynchronous; use sendoff.aio.Worker")
        return super()._adopt(handler)

    def _clean_up(self) -> None:
        """Runs on each of the worker's threads before it ends."""
