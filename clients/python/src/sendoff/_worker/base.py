"""What the worker with threads and the worker with tasks share."""

import os
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import datetime, timedelta, tzinfo
from typing import Any, Never, Unpack, overload

from .._calls import check_runs
from .._drivers import Database
from .._errors import InvalidInput
from .._log import log
from .._message import Message
from .._settings import settings
from . import binary as _binary
from . import lost_connections, pools, urls
from .drain import Setup, using
from .drained_store import drained_store
from .handling import Around, Hooks, Resources
from .pool_link import PoolLink
from .relay import Relay, Runners
from .subscriber import Handler, Options, ScheduleOptions, Subscriber
from .tick import Timing, make_tick, timing

STOP_TIMEOUT = timedelta(seconds=30)
_TIMES_BY_KEYWORD = "pass a schedule's times by keyword, as cron=... or every=...; only its handler may follow its name"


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
        around_transaction: Around | None = None,
    ) -> None:
        """`connect` is a pool, an engine, a sessionmaker or a function that opens a connection."""
        for name, hook in {"around": around, "around_transaction": around_transaction}.items():
            if hook is not None and not callable(hook):
                raise InvalidInput(f"{name} must be a function that returns a context manager")

        self.around = around
        self.around_transaction = around_transaction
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

    @property
    def is_ready(self) -> bool:
        """Whether the subscribers are registered and the relay can work. Use it for a readiness check."""
        return (relay := self._relay) is not None and relay.is_ready

    @overload
    def subscribe[Function: Handler](
        self, name: str, topics: str | Iterable[str], **options: Unpack[Options]
    ) -> Callable[[Function], Function]: ...

    @overload
    def subscribe[Function: Handler](
        self, name: str, topics: str | Iterable[str], handler: Function, **options: Unpack[Options]
    ) -> Function: ...

    def subscribe(
        self, name: str, topics: str | Iterable[str], handler: Handler | None = None, **options: Unpack[Options]
    ) -> Any:
        """Has `handler(connection, message)` apply each message of the topics once. Without `handler`, a decorator.

        A third parameter gets the `Context`. With `transaction=False`, the handler gets the pool instead of a
        connection, and each message is delivered at least once.

        `limit` is a `Limit` that all replicas share. `group_by` names a header whose values take turns, and messages
        without it form one group. `group_limit` is a `Limit` that applies to each value.
        """
        return self._add(name, topics, handler, options)

    @overload
    def schedule[Function: Handler](
        self,
        name: str,
        *,
        cron: str | None = None,
        zone: str | tzinfo | None = None,
        every: timedelta | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[Function], Function]: ...

    @overload
    def schedule[Function: Handler](
        self,
        name: str,
        handler: Function,
        *,
        cron: str | None = None,
        zone: str | tzinfo | None = None,
        every: timedelta | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Function: ...

    def schedule(
        self,
        name: str,
        handler: Handler | None = None,
        *misplaced: Never,
        cron: str | None = None,
        zone: str | tzinfo | None = None,
        every: timedelta | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Any:
        """Has `handler(connection, tick)` apply each tick once, across all workers. Without `handler`, a decorator.

        Give `cron`, whose `zone` defaults to UTC, or `every`. With `period_max`, an outage is worked off in ticks
        that each cover at most that long. The rest is as for `subscribe`.
        """
        if misplaced:
            raise TypeError(_TIMES_BY_KEYWORD)
        if isinstance(handler, str | timedelta):
            raise InvalidInput(_TIMES_BY_KEYWORD)

        return self._add(name, [], handler, options, timing(cron, zone, every))

    def _add(
        self,
        name: str,
        topics: str | Iterable[str],
        handler: Handler | None,
        options: Options,
        schedule: Timing | None = None,
    ) -> Any:
        def add[Function: Handler](handler: Function) -> Function:
            if self.running:
                raise InvalidInput("the worker is running; subscribe before you start it")
            if any(other.name == name for other in self._subscribers):
                raise InvalidInput(f"there is already a subscriber named {name}")
            self._subscribers.append(Subscriber(name, topics, handler, options, self._adopt, schedule))
            return handler

        return add if handler is None else add(handler)

    def _adopt(self, handler: Handler) -> Handler:
        """Checks a handler, and returns what to call."""
        if not callable(handler):
            raise InvalidInput(f"the handler must be a function, not {type(handler).__name__}")
        return check_runs(handler)

    @property
    def _has_hooks(self) -> bool:
        return bool(self.around or self.around_transaction)

    def _hooks(self) -> Hooks:
        return Hooks(self.around, self.around_transaction)

    def _request_scope(self, subscriber: Subscriber) -> AbstractContextManager[object]:
        return nullcontext()

    def _message_scope(self) -> AbstractContextManager[object]:
        return nullcontext()

    def _has_connection(self) -> bool:
        return pools.is_session_in_use(self._pool)

    def _lend_pool(self) -> AbstractContextManager[Any]:
        return nullcontext(self._pool)

    def _test_pool(self) -> AbstractContextManager[Any]:
        return nullcontext(self._pool)

    def _forget_session(self) -> object:
        return pools.forget_session(self._pool)

    def _discard_dead_connections(self) -> object:
        return lost_connections.discard_dead(pools.owner(self._pool))

    def _program(self) -> str:
        return _binary.find(self.binary)

    async def _pool_url(self, calls_hooks: bool = True) -> str | None:
        with suppress(Exception):
            return await self._read_pool_url(calls_hooks)
        return None

    async def _read_pool_url(self, calls_hooks: bool) -> str | None:
        return await urls.read_pool(pools.owner(self._pool), calls_hooks)

    def _store(self) -> str | None:
        return urls.text(self.store) or os.environ.get("SENDOFF_STORE")

    def _pool_size(self) -> int | None:
        return pools.size(self._pool)

    async def _relay_environment(self) -> dict[str, str]:
        store = self._store()
        try:
            # A hook may be slow, so the start calls it only if the relay has no other login.
            pool_url = await self._read_pool_url(calls_hooks=not store)
        except urls.Inexpressible as error:
            if not (store or self.config or _binary.has_configuration()):
                raise error.asking_for_store() from None
            return self._environment(store, pool_tls=error.tls_mode)
        except Exception:  # noqa: BLE001
            pool_url = None
        return self._environment(store, pool_url)

    def _environment(
        self, store: str | None, pool_url: str | None = None, pool_tls: str | None = None
    ) -> dict[str, str]:
        variables = {
            "SENDOFF_STORE": store,
            "SENDOFF_POOL_URL": pool_url,
            "SENDOFF_POOL_TLS": pool_tls,
            "SENDOFF_POSTGRES_SCHEMA": settings.schema,
            "SENDOFF_TO": self.to,
            "SENDOFF_RELAY_LISTEN": self.listen,
            "SENDOFF_CONFIG": self.config,
        }
        return _binary.environment(variables)

    def _limits(self, environment: dict[str, str]) -> pools.Limits:
        url = environment.get("SENDOFF_STORE") or environment.get("SENDOFF_POOL_URL", "")
        return pools.limits(self.concurrency, self._pool_size(), urls.dialect(url) == "sqlite")

    def _check_stopped(self) -> None:
        if self.running:
            raise InvalidInput("the worker is already running")

    def _new_relay(self, program: str, environment: dict[str, str], resources: Resources, runners: Runners) -> Relay:
        for subscriber in self._subscribers:
            if self.around_transaction and subscriber.registration.pop("batch_max", 1) != 1:
                log.warning(
                    "the batch_max of %s is ignored, because around_transaction needs a transaction for each message",
                    subscriber.name,
                )

        pool = PoolLink(environment, self._pool_url, resources, runners[True])
        return Relay(program, pool, self._limits(environment).concurrency, self._subscribers, runners)

    def _drain_setup(self, connection: Any, is_async: bool) -> Setup:
        resources = Resources(
            using(connection),
            self._test_pool,
            self._hooks(),
            is_async,
            # A drain needs the test's connection, so all its messages share the test's request.
            request_scope=lambda _: self._message_scope(),
            has_connection=self._has_connection,
        )
        return Setup(
            resources,
            self._subscribers,
            self._drained_store,
            self._run_tasks,
            has_target=bool(self.to or os.environ.get("SENDOFF_TO")),
            progress=self._relay.progress if self._relay and self.running else None,
        )

    async def _drained_store(self, db: Database) -> str:
        return await drained_store(db, [self._store(), await self._pool_url(calls_hooks=False)])

    def _run_tasks(self, store: str) -> None:
        _binary.run_worker(self._program(), ["--run-tasks"], "apply barrier commands", self._environment(store))

    def _tick(self, name: str, at: datetime, since: datetime | None) -> tuple[Subscriber, Message]:
        for subscriber in self._subscribers:
            if subscriber.name == name and subscriber.schedule is not None:
                return subscriber, make_tick(self._program(), name, subscriber.schedule, at, since)
        raise InvalidInput(f"there is no schedule named {name}")
