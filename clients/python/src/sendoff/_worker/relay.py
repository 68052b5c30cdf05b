"""Keeps a relay running."""

import atexit
import json
import logging
import os
import threading
import time
from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakValueDictionary

from .. import _hints
from .._errors import SendoffError
from .._log import log
from .._progress import Progress
from . import forks, servers
from .call import Call
from .child import GRACE_SECONDS, Child
from .delivery import Delivery
from .pool_link import PoolLink
from .subscriber import Subscriber
from .tasks import Tasks
from .threads import Threads
from .watchdog import Watchdog

_PROTOCOL = 6
# gunicorn kills a process that takes 30 s to boot.
_START_SECONDS_MAX = 10
_RESTART_SECONDS_FIRST = 0.2
_RESTART_SECONDS_MAX = 10
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING, "error": logging.ERROR}


# By whether their handlers hold a transaction. Threads that do may keep a connection each.
Runners = Mapping[bool, Threads | Tasks]


class Relay:
    """Calls the runners on a thread of its own."""

    def __init__(
        self,
        program: str,
        pool: PoolLink,
        concurrency: int,
        subscribers: Sequence[Subscriber],
        runners: Runners,
    ) -> None:
        self.progress = Progress()
        self._is_healthy = False
        self._program = program
        # By the id of their delivery, for as long as it is in use.
        self._deliveries: WeakValueDictionary[int, Delivery] = WeakValueDictionary()
        self._pool = pool
        self._subscribers = {subscriber.name: subscriber for subscriber in subscribers}
        self._greeting = {
            "type": "start",
            "protocol": _PROTOCOL,
            "concurrency": concurrency,
            "heartbeat": True,
            "pool": pool.description,
            "subscribers": [subscriber.registration for subscriber in subscribers],
        }
        self._runners = runners
        self._pid = os.getpid()
        self._child: Child | None = None
        self._spawning = threading.Lock()
        self._stopping = threading.Event()
        # From then on, a relay that ends is replaced.
        self._has_started = False
        # Set when the first relay is ready or has failed.
        self._settled = threading.Event()
        self._failure: str | None = None
        self._thread = threading.Thread(target=self._supervise, name="sendoff-relay", daemon=True)

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that runs the relay."""
        return self._pid != os.getpid()

    @property
    def is_ready(self) -> bool:
        return self._is_healthy and not self._stopping.is_set() and not self.is_inherited

    def start(self, keeps_trying: bool = False, *, register_only: bool = False) -> None:
        """With `keeps_trying`, it does not wait, and a first relay that fails is replaced like any later one.

        With `register_only`, the relay takes no message, and asks nothing that needs a connection of the pool.
        """
        if register_only:
            self._greeting["register_only"] = True
        forks.prepare_for_worker()
        servers.warn_of_unsafe_settings()

        self._has_started = keeps_trying
        self._thread.start()
        # Without `stop`, the relay would take the application's exit for a crash.
        atexit.register(self.stop)
        if keeps_trying:
            return

        is_settled = self._settled.wait(_START_SECONDS_MAX)
        with self._spawning:
            self._has_started = self._failure is None
        if (failure := self._failure) is not None:
            raise SendoffError(f"the relay did not start: {failure}", "relay")
        if not is_settled:
            log.warning("the worker is not ready, and keeps trying in the background; is the database reachable?")

    def finish(self, seconds: float) -> None:
        """Asks for no more deliveries, and waits so long for the answers to running ones."""
        with self._spawning:
            if self._stopping.is_set():
                return
            self._stopping.set()
        if self._child is not None:
            self._child.send({"type": "stop"})
            self._thread.join(seconds)

    def stop(self) -> None:
        """Roll back running handlers first: on SQLite, the relay needs their lock to release its claims."""
        if self.is_inherited:
            return
        self.finish(0)
        if self._child is not None:
            self._child.end()
            self._thread.join(GRACE_SECONDS)
        self.progress.close()
        self._pool.close()
        atexit.unregister(self.stop)

    def _supervise(self) -> None:
        delay = _RESTART_SECONDS_FIRST
        while True:
            began = time.monotonic()
            try:
                failure = self._run()
            except Exception as error:  # noqa: BLE001
                failure = f"{type(error).__name__}: {error}"
            with self._spawning:
                if not self._has_started:
                    self._failure = failure
                    self._settled.set()
                if not self._has_started or self._stopping.is_set():
                    return
            # Their claims will pass to another worker, and no rollback can undo a call.
            self._runners[False].abandon()
            if time.monotonic() - began > _RESTART_SECONDS_MAX:
                delay = _RESTART_SECONDS_FIRST
            log.error("the relay ended (%s); starting another in %.1f s", failure, delay)
            if not self._stopping.wait(delay):
                self._pool.refresh_url()
            delay = min(delay * 2, _RESTART_SECONDS_MAX)

    def _run(self) -> str:
        """Runs one relay, and returns why it ended."""
        with self._spawning:
            if self._stopping.is_set():
                return "the worker was stopped"
            child = self._child = Child([self._program, "worker"], self._pool.environment)
            child.send({**self._greeting, "log": log.is_configured})

        failure = None
        watchdog = Watchdog(child.process.kill)
        _hints.listeners.add(child.hint)
        try:
            for line in child.lines():
                with watchdog.receiving():
                    if line.get("type") == "heartbeat":
                        watchdog.expect(line["silence_max_ms"])
                    failure = self._receive(child, line) or failure
                # An idle worker must not keep its last message in memory.
                del line
        finally:
            self._is_healthy = False
            watchdog.close()
            _hints.listeners.discard(child.hint)
            status = child.end()
            child.close_output()
        return failure or f"exit status {status}; see its log"

    def _receive(self, child: Child, line: dict[str, Any]) -> str | None:
        match line.get("type"):
            case "deliver":
                subscriber = self._subscribers[line["subscriber"]]
                if "give_up" in line["messages"][0]:
                    subscriber = subscriber.giving_up or subscriber
                kind = Delivery if subscriber.transaction else Call
                delivery = kind(subscriber, line, child.send, self._pool.server, self.progress)
                self._deliveries[line["id"]] = delivery
                self._runners[subscriber.transaction].deliver(delivery)
            case "abort" | "abort_message":
                if aborted := self._deliveries.get(line["id"]):
                    aborted.signal(line.get("seq"))
            case "turn":
                if isinstance(waiting := self._deliveries.get(line["id"]), Call):
                    waiting.grant_turn()
            case "ready":
                self.progress.relay_is_ready(child.send)
                self._has_started = self._is_healthy = True
                self._settled.set()
            case "drained":
                self.progress.drained()
            case "health":
                self._is_healthy = line["ready"]
            case "probe":
                self._pool.probe(line["sql"], child.send)
            case "credentials":
                child.send({"type": "credentials", "url": self._pool.refresh_url()})
            case "log":
                _forward(line["level"], line["message"], line["fields"])
            case "error":
                return str(line["error"])
        return None


def _forward(level: str, message: str, fields: Mapping[str, object]) -> None:
    # Most formatters print only a record's text.
    pairs = "".join(f" {name}={json.dumps(value, ensure_ascii=False)}" for name, value in fields.items())
    log.write(_LEVELS.get(level, logging.INFO), message + pairs, extra={"sendoff": fields})
