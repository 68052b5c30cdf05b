"""What the worker with threads and the worker with tasks share."""

import json
import subprocess
from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any, TypeVar, overload

from .._calls import Apply, check_runs
from .._errors import InvalidInput, SendoffError
from .._settings import settings
from . import binary as _binary
from . import pools
from .delivery import Delivery
from .relay import Relay
from .subscriber import Subscriber

Function = TypeVar("Function", bound=Apply)

STOP_TIMEOUT = timedelta(seconds=30)
_TASKS_SECONDS_MAX = 30
_HANDLER_TIMEOUT = timedelta(seconds=60)


class BaseWorker:
    def __init__(
        self,
        connect: Any,
        *,
        store: str | None = None,
        concurrency: int | None = None,
        binary: _binary.Path | None = None,
        to: str | None = None,
        listen: str | None = None,
        config: _binary.Path | None = None,
    ) -> None:
        """`connect` is a pool, an engine, a sessionmaker or a function that opens a connection."""
        self._connect = pools.connector(connect)
        self.store = store
        self.concurrency = concurrency
        self.binary = binary
        self.to = to
        self.listen = listen
        self.config = config
        self._subscribers: list[Subscriber] = []
        self._relay: Relay | None = None

    @property
    def running(self) -> bool:
        """Whether this process has started the worker and not stopped it."""
        return self._relay is not None and not self._relay.is_inherited

    @overload
    def subscribe(
        self,
        name: str,
        topics: str | Iterable[str],
        *,
        attempts_max: int | None = ...,
        timeout: timedelta = ...,
        batch_max: int = ...,
    ) -> Callable[[Function], Function]: ...

    @overload
    def subscribe(
        self,
        name: str,
        topics: str | Iterable[str],
        handler: Function,
        *,
        attempts_max: int | None = ...,
        timeout: timedelta = ...,
        batch_max: int = ...,
    ) -> Function: ...

    def subscribe(
        self,
        name: str,
        topics: str | Iterable[str],
        handler: Apply | None = None,
        *,
        attempts_max: int | None = None,
        timeout: timedelta = _HANDLER_TIMEOUT,
        batch_max: int = 1,
    ) -> Any:
        """Has `handler(connection, message)` apply each message of the topics once. Without `handler`, a decorator."""

        def add(handler: Function) -> Function:
            if self.running:
                raise InvalidInput("the worker is running; subscribe before you start it")
            if any(other.name == name for other in self._subscribers):
                raise InvalidInput(f"there is already a subscriber named {name}")
            apply = self._adopt(handler)
            self._subscribers.append(Subscriber(name, topics, apply, attempts_max, timeout, batch_max))
            return handler

        return add if handler is None else add(handler)

    def _adopt(self, handler: Apply) -> Apply:
        """Checks a handler, and returns what to call."""
        if not callable(handler):
            raise InvalidInput(f"the handler must be a function, not {type(handler).__name__}")
        return check_runs(handler)

    def _default_store(self) -> str | None:
        return None

    def _pool_size(self) -> int | None:
        return pools.size(self._connect)

    def _environment(self, store: str | None = None) -> dict[str, str]:
        variables = {
            "SENDOFF_STORE": store or self.store or self._default_store(),
            "SENDOFF_POSTGRES_SCHEMA": settings.schema,
            "SENDOFF_TO": self.to,
            "SENDOFF_RELAY_LISTEN": self.listen,
            "SENDOFF_CONFIG": self.config,
        }
        return _binary.environment(variables)

    def _limits(self) -> pools.Limits:
        is_sqlite = self._environment().get("SENDOFF_STORE", "").startswith("sqlite:")
        return pools.limits(self.concurrency, self._pool_size(), is_sqlite)

    def _check_stopped(self) -> None:
        if self.running:
            raise InvalidInput("the worker is already running")

    def _new_relay(self, binary: str, limits: pools.Limits, deliver: Callable[[Delivery], None]) -> Relay:
        return Relay(binary, self._environment(), limits.concurrency, self._subscribers, deliver)

    def _run_tasks(self, store: str | None) -> None:
        command = [_binary.find(self.binary), "worker", "--run-tasks"]
        try:
            subprocess.check_output(
                command, stdin=subprocess.DEVNULL, env=self._environment(store), timeout=_TASKS_SECONDS_MAX
            )
        except subprocess.TimeoutExpired:
            raise SendoffError(f"barrier commands were not applied within {_TASKS_SECONDS_MAX} s", "relay") from None
        except subprocess.CalledProcessError as failure:
            lines = [json.loads(line) for line in failure.output.splitlines() if line.startswith(b"{")]
            reason = next((line["error"] for line in lines if line.get("type") == "error"), "see standard error")
            raise SendoffError(f"cannot apply barrier commands: {reason}", "relay") from None
