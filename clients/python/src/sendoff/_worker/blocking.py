"""The worker for synchronous connections."""

import atexit
import inspect
import queue
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from .. import _values
from .._calls import Apply
from .._drivers import check_synchronous, run
from .._errors import InvalidInput
from .._once import entering
from . import binary
from .base import STOP_TIMEOUT, BaseWorker
from .drain import drain
from .signals import on_signal
from .threads import Threads

if TYPE_CHECKING:
    from typing_extensions import Self

# gunicorn and Kubernetes kill a process 30 s after asking it to stop.
_EXIT_TIMEOUT = timedelta(seconds=25)


class Worker(BaseWorker):
    """Runs subscribers on threads of this process, with the relay as its child."""

    _stopped: queue.SimpleQueue[None] | None = None

    def start(self) -> None:
        """Returns once the subscribers are registered, or after 10 s if the database is unreachable."""
        self._check_stopped()
        limits, program = self._limits(), binary.find(self.binary)
        shortest_timeout = min((subscriber.timeout for subscriber in self._subscribers), default=60)
        self._threads = Threads(entering(self._connect, "sendoff.aio.Worker"), limits, shortest_timeout, self._clean_up)
        self._relay = self._new_relay(program, limits, self._threads.deliver)
        try:
            self._relay.start()
        except BaseException:
            self.stop(timedelta(0))
            raise
        atexit.register(self.stop, _EXIT_TIMEOUT)

    def stop(self, timeout: timedelta = STOP_TIMEOUT) -> None:
        """Waits so long for running handlers, and then rolls them back. Their messages are delivered again."""
        seconds = _values.duration("timeout", timeout).total_seconds()
        if (relay := self._relay) is None or relay.is_inherited:
            return
        try:
            relay.finish(seconds)
        finally:
            self._threads.close()
            relay.stop()
            atexit.unregister(self.stop)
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
            stopped.get()

    def drain(self, connection: Any, /, *, advance: timedelta | None = None) -> int:
        """For tests: runs the subscribers on this connection until no due message is left for them, without a relay.

        `advance` lets that much time pass for delays and deadlines. Returns the number of calls.
        """
        check_synchronous(connection)
        return run(drain(connection, self._subscribers, advance, self._run_tasks))

    def __enter__(self) -> "Self":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _adopt(self, handler: Apply) -> Apply:
        if inspect.iscoroutinefunction(handler):
            raise InvalidInput("the handler is asynchronous; use sendoff.aio.Worker")
        return super()._adopt(handler)

    def _clean_up(self) -> None:
        """Runs on each of the worker's threads before it ends."""
