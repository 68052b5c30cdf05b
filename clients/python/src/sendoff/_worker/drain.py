"""Runs subscribers on a test's connection, without a relay."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any

from .. import _values
from .._drivers import Database, Isolation, database, resolve
from .._errors import InvalidInput, Reject, RetryAfter, SendoffError, verdict
from .._message import BATCH_HEADER, Message, command, new_id
from .._once import Attempt, Enter
from .._outbox import NOW, insert
from .._testing import outbox
from .._values import MICROSECOND, RESERVED_PREFIX
from . import membership
from .context import Context, isolated, start_span
from .handling import Handling, Resources
from .latest import superseded
from .nesting import is_inside_transaction, savepoint
from .subscriber import Subscriber
from .summary import summary

FindStore = Callable[[Database], Awaitable[str]]
# Applies barrier commands in the given store.
RunTasks = Callable[[str], object]

_ROUNDS_MAX = 1000
_CALLS_MAX = 100_000
_MEMBER_ATTEMPTS_MAX = 10
_COPY_PREFIX = "_subscriber."


def using(connection: Any) -> Enter:
    async def enter(_: AsyncExitStack) -> Any:
        return connection

    return enter


async def drain(
    connection: Any,
    resources: Resources,
    subscribers: Sequence[Subscriber],
    advance: timedelta | None,
    attempt: int,
    find_store: FindStore,
    run_tasks: RunTasks,
    tick: tuple[Subscriber, Message] | None = None,
) -> int:
    left = 0 if advance is None else _values.duration("advance", advance) // MICROSECOND
    if left < 0:
        raise InvalidInput("advance must not be negative")
    state = _Drain(connection, resources, attempt, await is_inside_transaction(connection), find_store, run_tasks)
    if tick:
        await state.run_tick(*tick)
    rounds = 0
    while rounds < _ROUNDS_MAX and state.calls <= _CALLS_MAX:
        # Before the round, or a message that comes due just after it would be in neither.
        step = left and await state.until_next_due(left)
        if await state.round(subscribers):
            rounds += 1
        elif not left:
            return state.calls
        else:
            # One due time after another, so that a deadline does not overtake an earlier delay.
            await state.advance(step)
            left, rounds = left - step, 0
    raise SendoffError(f"the outbox is not empty after {state.calls} calls; do handlers send in a loop?", "endless")


class _Drain(Attempt):
    def __init__(
        self,
        connection: Any,
        resources: Resources,
        attempt: int,
        is_nested: bool,
        find_store: FindStore,
        run_tasks: RunTasks,
    ) -> None:
        self.calls = 0
        self._has_called = False
        self._resources = resources
        self._attempt = _values.count("attempt", attempt, 2**31 - 1)
        self._connection = connection
        self._is_nested = is_nested
        self._isolation: Isolation | None = None
        self._find_store = find_store
        self._run_tasks = run_tasks
        self._applied: set[int] = set()

    @asynccontextmanager
    async def transaction(self, db: Database) -> AsyncIterator[None]:
        async with self._begin(db):
            # The level of a test's open transaction cannot change.
            await db.isolate(None if self._is_nested else self._isolation)
            yield

    def _begin(self, db: Database) -> AbstractAsyncContextManager[None]:
        return savepoint(db) if self._is_nested else db.transaction()

    def calling(self) -> None:
        self.calls += not self._has_called
        self._has_called = True

    def failed_after_commit(self, consumer: str, first: Message, error: BaseException) -> None:
        raise error

    @asynccontextmanager
    async def _step(self) -> AsyncIterator[Database]:
        db = await database(self._connection)
        self._dialect = db.dialect
        async with self._begin(db):
            yield db

    async def run_tick(self, subscriber: Subscriber, message: Message) -> None:
        is_last = subscriber.attempts_max is not None and self._attempt >= subscriber.attempts_max
        await self._call(subscriber, subscriber.name, Context(subscriber.name, message, self._attempt, is_last))

    async def round(self, subscribers: Sequence[Subscriber]) -> bool:
        """Handles what is due, and returns whether anything happened."""
        async with self._step() as db:
            due = await outbox(db, f"quarantined_at IS NULL AND (due_at IS NULL OR due_at <= {NOW[db.dialect]})")
        progressed = await self._run_barrier_tasks(due)
        waiting = {seq: one for seq, one in due.items() if not one.topic.startswith((RESERVED_PREFIX, _COPY_PREFIX))}
        skipped = {subscriber: set(superseded(subscriber, waiting)) for subscriber in subscribers}
        for seq, message in waiting.items():
            if matching := [subscriber for subscriber in subscribers if subscriber.matches(message.topic)]:
                await self._handle(seq, message, [one for one in matching if seq not in skipped[one]])
                progressed = True
        return progressed

    async def until_next_due(self, microseconds_max: int) -> int:
        async with self._step() as db:
            gap = f"min(due_at) - {NOW[db.dialect]}"
            if db.dialect == "postgres":
                gap = f"CAST(extract(epoch FROM {gap}) * 1000000 AS bigint)"
            [(found,)] = await db.query(f"SELECT {gap} FROM {db.name('outbox')} WHERE due_at > {NOW[db.dialect]}")
        return microseconds_max if found is None else min(microseconds_max, max(1, int(found)))

    async def advance(self, microseconds: int) -> None:
        async with self._step() as db:
            amount = f"interval '{microseconds} microseconds'" if db.dialect == "postgres" else microseconds
            for table, column in [("outbox", "due_at"), ("barrier", "deadline_at")]:
                await db.execute(
                    f"UPDATE {db.name(table)} SET {column} = {column} - {amount} WHERE {column} > {NOW[db.dialect]}"
                )

    async def _handle(self, seq: int, message: Message, subscribers: Sequence[Subscriber]) -> None:
        batch = message.headers.get(BATCH_HEADER)
        is_cancelled = False
        if batch:
            async with self._step() as db:
                if await membership.is_listed(db, batch, message.id):
                    is_cancelled = await membership.is_cancelled(db, batch)
                else:
                    headers = {name: value for name, value in message.headers.items() if name != BATCH_HEADER}
                    batch, message = None, replace(message, headers=headers)
        errors = ["cancelled" if is_cancelled else None]
        for subscriber in [] if is_cancelled else subscribers:
            attempts_max = subscriber.attempts_max or (_MEMBER_ATTEMPTS_MAX if batch else None)
            is_last = attempts_max is not None and self._attempt >= attempts_max
            context = Context(subscriber.name, replace(message, due_at=None), self._attempt, is_last)
            errors.append(await self._call(subscriber, subscriber.name, context))
        async with self._step() as db:
            await _delete(db, seq)
            if batch:
                await insert(db, command("report", batch, members=[message.id], error=next(filter(None, errors), None)))

    async def _call(self, subscriber: Subscriber, consumer: str, context: Context) -> str | None:
        """Returns the error of a member that has failed for good, and raises any other."""
        self._has_called, self._isolation, span = False, subscriber.isolation, start_span(context)
        handling = Handling(self._resources, subscriber, consumer, [context], [span], self)
        try:
            with span.ending():
                await isolated(handling.run())
        except Exception as raised:
            error = verdict(raised) or raised
            is_final = isinstance(error, Reject) or (context.is_last_attempt and not isinstance(error, RetryAfter))
            if not is_final or handling.has_committed or context.reason:
                raise
            reason = "permanent" if isinstance(error, Reject) else "attempts"
            if subscriber.giving_up:
                told = replace(context, reason=reason, error=summary(error), attempts=context.attempt, _result=None)
                await self._call(subscriber.giving_up, f"{consumer}:give-up:{new_id()}", told)
            if not context.batch:
                raise
            return f"{reason}: {summary(error)}"
        return None

    async def _run_barrier_tasks(self, due: dict[int, Message]) -> bool:
        tasks = {seq: message for seq, message in due.items() if message.topic.startswith(RESERVED_PREFIX)}
        if not tasks:
            return False
        if self._dialect == "postgres":
            async with self._step() as db:
                return True in [await _run_task(db, seq, message) for seq, message in tasks.items()]
        if self._is_nested:
            raise SendoffError(
                "on MySQL and SQLite, barriers need committed data; commit before drain, or use TransactionTestCase",
                "uncommitted",
            )
        if tasks.keys() <= self._applied:
            raise SendoffError("barrier commands were not applied; see standard error", "relay")
        self._applied = set(tasks)
        async with self._step() as db:
            store = await self._find_store(db)
        await resolve(self._run_tasks(store))
        return True


async def _delete(db: Database, seq: int) -> None:
    await db.execute(f"DELETE FROM {db.name('outbox')} WHERE seq = {int(seq)}")


async def _run_task(db: Database, seq: int, message: Message) -> bool:
    """Does what PostgreSQL's relay does with an internal task. Returns whether the task is done."""

    async def call(function: str, arguments: str, *values: object) -> Any:
        [(result,)] = await db.query(f"SELECT {db.name(f'barrier_{function}')}({arguments})", *values)
        return result

    text, kind = "CAST(? AS text)", message.topic.removeprefix(RESERVED_PREFIX)
    task = json.loads(message.body) if kind == "barrier" else {}
    if kind in ("barrier.add", "barrier.nest", "barrier.abort", "barrier.report"):
        batch = (message.key or "").removeprefix("barrier:")
        await call("apply", f"{text}, {text}, {text}", message.topic, batch, message.body.decode())
    elif task.get("act") == "ascend":
        # The schema of 0.1.3 lacks the function.
        if not await db.query(f"SELECT 1 WHERE to_regproc({text}) IS NOT NULL", db.name("barrier_ascend")):
            return False
        await call("ascend", f"{text}, {text}", task.get("tenant", ""), task["barrier"])
    elif task.get("act") in ("deadline", "first_failure"):
        names, epoch = (task.get("tenant", ""), task["barrier"], task["incarnation"], task["act"]), int(task["epoch"])
        due = json.loads(await call("due", f"{text}, {text}, {text}, {epoch}, {text}", *names))
        barrier = f"{int(due.get('no', 0))}, {epoch}"
        if due.get("stands") and await call("close", f"{barrier}, {text}", task["act"]):
            await call("give_up", f"{barrier}, '', {2**31 - 1}")
            if not await call("closed", barrier):
                return False
    else:
        return False
    await _delete(db, seq)
    return True
