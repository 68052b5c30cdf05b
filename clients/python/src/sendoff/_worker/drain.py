"""Runs subscribers on a test's connection, after any started worker has done its part."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from .. import _values
from .._drivers import Database, Isolation, database
from .._errors import InvalidInput, SendoffError, verdict
from .._log import log
from .._message import BATCH_HEADER, Message, command, new_id
from .._once import Attempt, Enter
from .._outbox import NOW, insert
from .._progress import Progress
from .._testing import outbox
from .._values import MICROSECOND, RESERVED_PREFIX
from . import membership, records
from .barrier_tasks import run_task
from .context import Context, give_up_reason, isolated, start_span
from .handling import Handling, Resources
from .latest import superseded
from .nesting import is_inside_transaction, savepoint
from .records import CANCELLED, Ending, Endings
from .subscriber import Subscriber
from .summary import summary

_ROUNDS_MAX = 1000
_CALLS_MAX = 100_000
_MEMBER_ATTEMPTS_MAX = 10
_COPY_PREFIX = "_subscriber."
_WAIT_SECONDS_MAX = 60
# SQLite's clock counts whole milliseconds, so it can lag this far behind the clock that turned a delay into a due time.
_CLOCK_LAG_MICROSECONDS = {"postgres": 0, "mysql": 0, "sqlite": 1000}


@dataclass(frozen=True)
class Setup:
    """What a drain needs of its worker."""

    resources: Resources
    subscribers: Sequence[Subscriber]
    find_store: Callable[[Database], Awaitable[str]]
    # Applies barrier commands in the given store.
    run_tasks: Callable[[str], None]
    # Whether topics without a subscriber go to a broker or webhook.
    has_target: bool
    # None unless the worker is started.
    progress: Progress | None


def using(connection: Any) -> Enter:
    async def enter(_: AsyncExitStack) -> Any:
        return connection

    return enter


async def drain(
    connection: Any, setup: Setup, advance: timedelta | None, attempt: int, tick: tuple[Subscriber, Message] | None
) -> int:
    left = 0 if advance is None else _values.duration("advance", advance) // MICROSECOND
    if left < 0:
        raise InvalidInput("advance must not be negative")

    state = _Drain(connection, setup, attempt, await is_inside_transaction(connection))
    if tick:
        await state.wait_for_worker()
        await state.run_tick(*tick)

    rounds = 0
    while rounds < _ROUNDS_MAX and state.calls <= _CALLS_MAX:
        await state.wait_for_worker()
        # Before the round, or a message that comes due just after it would be in neither.
        step = left and await state.until_next_due(left)
        if await state.round():
            rounds += 1
        elif not left:
            state.warn_of_untaken_topics()
            return state.calls + state.worker_calls
        else:
            # One due time after another, so that a deadline does not overtake an earlier delay.
            await state.advance(step)
            left, rounds = left - step, 0
    raise SendoffError(f"the outbox is not empty after {state.calls} calls; do handlers send in a loop?", "endless")


class _Drain(Attempt):
    def __init__(self, connection: Any, setup: Setup, attempt: int, is_nested: bool) -> None:
        self.calls = 0
        self.worker_calls = 0
        self._has_called = False
        self._has_waited = False
        self._setup = setup
        self._attempt = _values.count("attempt", attempt, 2**31 - 1)
        self._connection = connection
        self._is_nested = is_nested
        self._isolation: Isolation | None = None
        self._ended: set[int] = set()
        self._untaken_topics: set[str] = set()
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

    async def _block[T](self, call: Callable[..., T], *arguments: object) -> T:
        return await asyncio.to_thread(call, *arguments) if self._setup.resources.is_async else call(*arguments)

    async def wait_for_worker(self) -> None:
        """Lets a started worker handle the committed messages. The rounds then find only what it cannot see."""
        progress = self._setup.progress
        # Inside a test's transaction, the rounds commit nothing for the worker, and their locks could block it.
        if progress is None or (self._is_nested and self._has_waited):
            return
        self._has_waited = True

        if self._is_nested:
            db = await database(self._connection)
            if db.dialect == "sqlite" and db.driver.in_transaction:
                return await self._check_worker_is_done(db, progress)

        holding = [subscriber for subscriber in self._setup.subscribers if subscriber.registration.get("wait_ms")]
        deadline = time.monotonic() + _WAIT_SECONDS_MAX
        idle_checks = 0
        while (seconds := deadline - time.monotonic()) > 0 and await self._block(progress.wait, seconds):
            self.worker_calls += progress.take()
            # The relay's answer leaves out what the option `wait` holds, and the outcomes of deleted messages.
            # A test's snapshot may never see those end.
            if self._is_nested:
                return

            async with self._step() as db:
                is_held = bool(holding) and await records.has_untried_deliveries(db, holding)
                is_busy = is_held or bool(await records.deleted_messages(db, self._setup.subscribers))
            idle_checks = 0 if is_busy else idle_checks + 1
            # A held delivery can run between the answer and the query.
            if idle_checks == (2 if holding else 1):
                return

        raise SendoffError(
            f"the started worker has not handled its messages within {_WAIT_SECONDS_MAX} s; "
            "does it wait for a lock or a connection that the test holds?",
            "busy",
        )

    async def _check_worker_is_done(self, db: Database, progress: Progress) -> None:
        self.worker_calls += progress.take()
        if await records.has_untried_deliveries(db, self._setup.subscribers):
            raise SendoffError(
                "on SQLite, the started worker cannot finish during the test's transaction; commit before drain",
                "uncommitted",
            )

    async def run_tick(self, subscriber: Subscriber, message: Message) -> None:
        is_last = subscriber.attempts_max is not None and self._attempt >= subscriber.attempts_max
        await self._call(subscriber, subscriber.name, Context(subscriber.name, message, self._attempt, is_last))

    async def round(self) -> bool:
        """Handles what is due, and returns whether anything happened."""
        subscribers = self._setup.subscribers
        async with self._step() as db:
            due = await outbox(db, f"quarantined_at IS NULL AND (due_at IS NULL OR due_at <= {NOW[db.dialect]})")
            endings = await records.already_admitted(db, subscribers) if due else {}
            endings = await self._apply_aborts(db) | endings
        progressed = await self._run_barrier_tasks(due)

        waiting = {seq: message for seq, message in due.items() if not _is_internal(message)}
        for subscriber in subscribers:
            if waiting and subscriber.registration.get("latest"):
                async with self._step() as db:
                    endings |= await superseded(db, subscriber, waiting, endings)

        for seq, message in waiting.items():
            matching = [subscriber for subscriber in subscribers if subscriber.matches(message.topic)]
            if not matching:
                self._untaken_topics.add(message.topic)
            elif not self._is_stale(seq, message):
                await self._handle(seq, message, matching, endings)
                progressed = True
        return progressed

    async def _apply_aborts(self, db: Database) -> Endings:
        """Returns the deliveries to skip. They are needed early, because an aborted message supersedes nothing."""
        subscribers = self._setup.subscribers
        # A started worker does this itself.
        if self._setup.progress is None:
            await records.skip_deleted_messages(db, subscribers)
        return {(seq, one.name): CANCELLED for seq in await records.aborted_messages(db) for one in subscribers}

    def _is_stale(self, seq: int, message: Message) -> bool:
        """The snapshot of a test's transaction still shows the messages that a started worker has taken since."""
        progress = self._setup.progress
        return progress is not None and (seq in self._ended or progress.has_delivered(message))

    def warn_of_untaken_topics(self) -> None:
        if self._untaken_topics and not self._setup.has_target:
            topics = ", ".join(map(repr, sorted(self._untaken_topics)))
            log.warning("drain leaves messages in the outbox, because no subscriber takes their topics: %s", topics)

    async def until_next_due(self, microseconds_max: int) -> int:
        async with self._step() as db:
            gap = f"min(due_at) - {NOW[db.dialect]}"
            if db.dialect == "postgres":
                gap = f"CAST(extract(epoch FROM {gap}) * 1000000 AS bigint)"
            [(found,)] = await db.query(f"SELECT {gap} FROM {db.name('outbox')} WHERE due_at > {NOW[db.dialect]}")

        if found is None:
            return microseconds_max
        return min(microseconds_max, max(1, int(found) - _CLOCK_LAG_MICROSECONDS[db.dialect]))

    async def advance(self, microseconds: int) -> None:
        async with self._step() as db:
            microseconds += _CLOCK_LAG_MICROSECONDS[db.dialect]
            amount = f"interval '{microseconds} microseconds'" if db.dialect == "postgres" else microseconds
            for table, column in [("outbox", "due_at"), ("barrier", "deadline_at")]:
                await db.execute(
                    f"UPDATE {db.name(table)} SET {column} = {column} - {amount} WHERE {column} > {NOW[db.dialect]}"
                )

    async def _handle(self, seq: int, message: Message, subscribers: Sequence[Subscriber], known: Endings) -> None:
        async with self._step() as db:
            start = await records.read_start(db, seq)
            batch = await membership.batch_of(db, message)
            is_cancelled = start.is_aborted or (batch is not None and await membership.is_cancelled(db, batch))
        headers = {name: value for name, value in message.headers.items() if batch or name != BATCH_HEADER}

        endings: dict[str, Ending] = {}
        for subscriber in subscribers:
            name = subscriber.name
            if (seq, name) in known:
                endings[name] = known[seq, name]
            elif is_cancelled:
                endings[name] = CANCELLED
            else:
                attempts_max = subscriber.attempts_max or (_MEMBER_ATTEMPTS_MAX if batch else None)
                is_last = attempts_max is not None and self._attempt >= attempts_max
                delivered = replace(message, headers=dict(headers), due_at=None)
                context = Context(name, delivered, self._attempt, is_last, sent_at=start.sent_at)
                endings[name] = await self._call(subscriber, name, context)
                await self._record_result(seq, context, endings[name])

        async with self._step() as db:
            await records.record_outcomes(db, seq, endings, start)
            await records.delete_message(db, seq)
            if batch:
                error = next((ending.member_error for ending in endings.values() if ending.reason), None)
                await insert(db, command("report", batch, members=[message.id], error=error))
        self._ended.add(seq)

    async def _record_result(self, seq: int, context: Context, ending: Ending) -> None:
        """It cannot wait for the outcomes, because the next subscriber's error would end the drain."""
        if ending.outcome == "handled" and context._result is not None:
            async with self._step() as db:
                await records.record_result(db, seq, context.subscriber, context._result)

    async def _call(self, subscriber: Subscriber, consumer: str, context: Context) -> Ending:
        """Raises every error, except that of a member that has failed for good."""
        self._has_called = False
        self._isolation = subscriber.isolation
        span = start_span(context)
        handling = Handling(self._setup.resources, subscriber, consumer, [context], [span], self)

        try:
            with span.ending():
                await isolated(handling.run())
        except Exception as raised:
            reason = give_up_reason(context, raised)
            if reason is None:
                raise

            error = summary(verdict(raised) or raised)
            if subscriber.giving_up:
                told = replace(context, reason=reason, error=error, attempts=context.attempt, _result=None)
                await self._call(subscriber.giving_up, f"{consumer}:give-up:{new_id()}", told)
            if not context.batch:
                raise
            return Ending("discarded", context.attempt, reason, error)
        return Ending("handled", context.attempt - 1)

    async def _run_barrier_tasks(self, due: dict[int, Message]) -> bool:
        tasks = {seq: message for seq, message in due.items() if message.topic.startswith(RESERVED_PREFIX)}
        if not tasks:
            return False
        if self._dialect == "postgres":
            async with self._step() as db:
                return True in [await run_task(db, seq, message) for seq, message in tasks.items()]
        if self._is_nested:
            raise SendoffError(
                "on MySQL and SQLite, barriers need committed data; commit before drain, or use TransactionTestCase",
                "uncommitted",
            )
        if tasks.keys() <= self._applied:
            raise SendoffError("barrier commands were not applied; see standard error", "relay")
        self._applied = set(tasks)
        async with self._step() as db:
            store = await self._setup.find_store(db)
        await self._block(self._setup.run_tasks, store)
        return True


def _is_internal(message: Message) -> bool:
    # A copy that is stored for one subscriber is left to a started worker, which delivers it.
    is_copy = message.topic.startswith(_COPY_PREFIX) and message.source.startswith(_COPY_PREFIX)
    return is_copy or message.topic.startswith(RESERVED_PREFIX)
