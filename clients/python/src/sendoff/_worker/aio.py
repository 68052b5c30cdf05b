"""The worker for asynchronous connections."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Self
from weakref import WeakSet

from .. import _values
from .._errors import without_locals
from .._message import Message
from .._once import entering_async
from . import pools, servers, wakeup
from .base import STOP_TIMEOUT, BaseWorker
from .drain import drain
from .handling import Resources
from .instances import classes, instances
from .signals import SIGNAL_CHECK_SECONDS, on_signal, pass_to_server
from .subscriber import Subscriber
from .tasks import Tasks
from .turns import Turns


class Worker(BaseWorker):
    """Runs subscribers as tasks of the event loop that starts it, with the relay as a child process.

    Await `start`, `stop`, `run`, `drain` and `run_tick`, or use `async with worker:`. The rest is as for
    `sendoff.Worker`, except that this worker does not stop itself when Python exits or a reloader starts. Await `stop`
    to let running handlers finish.

    Each attempt has a new task instead of a new thread. With an asynchronous connection, a plain `def` handler that
    drops a coroutine fails.

    At a timeout, the task is cancelled, and the worker ends the database session. When its message is aborted, the task
    is not cancelled, so check the event `context.cancelled` between steps.
    """

    _stopped: asyncio.Event | None = None

    async def start(self) -> None:
        """Returns once the subscribers are registered, or after 10 s if the database is unreachable.

        In that case it logs a warning, and the worker keeps trying.
        """
        with without_locals():
            await self._start()

    async def _start(self) -> None:
        program = self._program()
        environment = await self._relay_environment()
        self._check_stopped()
        servers.warn_if_in_uwsgi_master()
        limits = self._limits(environment)
        turns = Turns(asyncio.Semaphore, limits)
        enter = entering_async(self._connect)
        resources = Resources(
            enter,
            self._lend_pool,
            self._hooks(),
            True,
            turns.take,
            self._session_cleanup(),
            has_connection=self._has_connection,
            discard_dead_connections=self._discard_dead_connections,
        )
        self._tasks = {kind: Tasks(resources, limits) for kind in (True, False)}
        self._relay = self._new_relay(program, environment, resources, self._tasks)
        try:
            wakeup.start(self)
            await asyncio.to_thread(self._relay.start)
        except BaseException:
            await self.stop(timedelta(0))
            raise

    def _session_cleanup(self) -> Callable[[], Awaitable[None]]:
        """A handler may use any session that is scoped to its task, and each would keep a connection for ever."""
        found = instances(classes("sqlalchemy.ext.asyncio", "async_scoped_session"))
        sessions = WeakSet(session for session in found if session.registry.scopefunc is asyncio.current_task)

        async def clean_up() -> None:
            for pool in (self._pool, *sessions):
                if isinstance(removal := pools.forget_session(pool), Awaitable):
                    await removal

        return clean_up

    async def stop(self, timeout: timedelta = STOP_TIMEOUT) -> None:
        """Waits so long for running handlers, and then cancels them. Their messages are delivered again."""
        seconds = _values.duration("timeout", timeout).total_seconds()
        if (relay := self._relay) is None or relay.is_inherited:
            return
        try:
            await asyncio.to_thread(relay.finish, seconds)
        finally:
            self._relay = None
            wakeup.stop(self)
            if self._stopped:
                self._stopped.set()
            try:
                if rollbacks := [task for tasks in self._tasks.values() for task in tasks.close()]:
                    await asyncio.wait(rollbacks, timeout=1)
            finally:
                # The relay must stop even if this call is cancelled again.
                await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, relay.stop))

    async def run(self) -> None:
        """Starts the worker, and stops it at SIGINT or SIGTERM. Call it from the main thread."""
        self._check_stopped()
        loop = asyncio.get_running_loop()
        stopped = self._stopped = asyncio.Event()
        # Deliveries can begin before `start` returns.
        with on_signal(lambda: loop.call_soon_threadsafe(stopped.set)) as received:
            async with self:
                while not stopped.is_set():
                    with suppress(asyncio.TimeoutError):
                        await asyncio.wait_for(stopped.wait(), SIGNAL_CHECK_SECONDS)

        for number in received:
            pass_to_server(number)

    async def drain(self, connection: Any, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        """The asynchronous version of `sendoff.Worker.drain`."""
        return await self._drain(connection, advance, attempt)

    async def run_tick(
        self, name: str, connection: Any, /, *, at: datetime, since: datetime | None = None, attempt: int = 1
    ) -> int:
        """The asynchronous version of `sendoff.Worker.run_tick`."""
        return await self._drain(connection, None, attempt, await asyncio.to_thread(self._tick, name, at, since))

    async def _drain(
        self, connection: Any, advance: timedelta | None, attempt: int, tick: tuple[Subscriber, Message] | None = None
    ) -> int:
        return await drain(connection, self._drain_setup(connection, is_async=True), advance, attempt, tick)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
