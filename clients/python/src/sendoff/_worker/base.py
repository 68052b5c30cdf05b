"""What the worker with threads and the worker with tasks share."""

import json
import subprocess
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .._calls import check_runs
from .._errors import InvalidInput, SendoffError
from .._settings import settings
from . import binary as _binary
from . import pools, urls
from .handling import Around
from .relay import Relay, Runners
from .subscriber import Handler, Options, Subscriber

if TYPE_CHECKING:
    from typing_extensions import Unpack

Function = TypeVar("Function", bound=Handler)

STOP_TIMEOUT = timedelta(seconds=30)
_TASKS_SECONDS_MAX = 30


class BaseWorker:
    def __init__(
        self,
        connect: Any,
        *,
        store: Any = None,
        concurrency: int | None = None,
        binary: _binary.Path | None = None,
        to: str | None = None,
        listen: str | None = None,
        config: _binary.Path | None = None,
        around: Around | None = None,
    ) -> None:
        """`connect` is a pool, an engine, a sessionmaker or a function that opens a connection."""
        if around is not None and not callable(around):
            raise InvalidInput("around must be a function that returns a context manager")
        self.around = around
        self._pool = connect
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
        self, name: str, topics: str | Iterable[str], **options: "Unpack[Options]"
    ) -> Callable[[Function], Function]: ...

    @overload
    def subscribe(
        self, name: str, topics: str | Iterable[str], handler: Function, **options: "Unpack[Options]"
    ) -> Function: ...

    def subscribe(
        self, name: str, topics: str | Iterable[str], handler: Handler | None = None, **options: "Unpack[Options]"
    ) -> Any:
        """Has `handler(connection, message)` apply each message of the topics once. Without `handler`, a decorator.

        A third parameter gets the `Context`. With `transaction=False`, the handler gets the pool instead of a
        connection, and each message is delivered at least once.
        """

        def add(handler: Function) -> Function:
            if self.running:
                raise InvalidInput("the worker is running; subscribe before you start it")
            if any(other.name == name for other in self._subscribers):
                raise InvalidInput(f"there is already a subscriber named {name}")
            self._subscribers.append(Subscriber(name, topics, handler, options, self._adopt))
            return handler

        return add if handler is None else add(handler)

    def _adopt(self, handler: Handler) -> Handler:
        """Checks a handler, and returns what to call."""
        if not callable(handler):
            raise InvalidInput(f"the handler must be a function, not {type(handler).__name__}")
        return check_runs(handler)

    def _lend_pool(self) -> AbstractContextManager[Any]:
        return pools.lent(self._pool)

    def _test_pool(self) -> AbstractContextManager[Any]:
        return nullcontext(self._pool)

    def _program(self) -> str:
        has_new_options = any(subscriber.has_new_options for subscriber in self._subscribers)
        return _binary.find(self.binary, (0, 1, 4 if has_new_options else 3))

    def _pool_url(self) -> str | None:
        return urls.of_pool(pools.owner(self._pool))

    def _default_store(self) -> str | None:
        return None

    def _pool_size(self) -> int | None:
        return pools.size(self._pool)

    def _environment(self, store: str | None = None) -> dict[str, str]:
        variables = {
            "SENDOFF_STORE": store or urls.text(self.store) or self._default_store(),
            "SENDOFF_POOL_URL": self._pool_url(),
            "SENDOFF_POSTGRES_SCHEMA": settings.schema,
            "SENDOFF_TO": self.to,
            "SENDOFF_RELAY_LISTEN": self.listen,
            "SENDOFF_CONFIG": self.config,
        }
        return _binary.environment(variables)

    def _limits(self) -> pools.Limits:
        environment = self._environment()
        is_sqlite = (environment.get("SENDOFF_STORE") or environment.get("SENDOFF_POOL_URL", "")).startswith("sqlite:")
        return pools.limits(self.concurrency, self._pool_size(), is_sqlite)

    def _check_stopped(self) -> None:
        if self.running:
            raise InvalidInput("the worker is already running")

    def _new_relay(self, binary: str, limits: pools.Limits, runners: Runners) -> Relay:
        return Relay(binary, self._environment(), limits.concurrency, self._subscribers, runners)

    def _run_tasks(self, store: str | None) -> None:
        command = [self._program(), "worker", "--run-tasks"]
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
