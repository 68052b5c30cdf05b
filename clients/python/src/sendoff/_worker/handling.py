"""Calls a subscriber's handler, inside its transaction or before it, for the worker and for `drain`."""

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._batch import keep_result
from .._calls import call
from .._commits import prepare_commit
from .._drivers import Database, resolve, run
from .._errors import InvalidInput
from .._late import tolerating
from .._message import Message, handled_topic
from .._once import Attempt, Enter, StrictStack
from .._spans import Span
from .context import Context, Work, current, give_up_reason, isolated
from .lost_connections import is_connection_loss
from .subscriber import Subscriber
from .tick import decode_tick
from .turns import EndTurn

# Returns a context manager, which may be asynchronous in `sendoff.aio`.
Around = Callable[[Context], Any]

STALE_CONNECTIONS_MAX = 32


@dataclass(frozen=True)
class Hooks:
    around: Around | None
    around_transaction: Around | None


@dataclass(frozen=True)
class Resources:
    enter: Enter
    # Encloses a handler without a transaction, and gives its first argument.
    lend_pool: Callable[[], AbstractContextManager[Any]]
    hooks: Hooks
    is_async: bool
    # Limits the transactions of such handlers, which the relay does not count.
    turn: Callable[[str], AbstractAsyncContextManager[EndTurn | None]] = lambda _: nullcontext()
    # Runs after each delivery. Its result may be awaitable.
    forget: Callable[[], object] = lambda: None
    # What the framework does around each request. It encloses both hooks.
    request_scope: Callable[[Subscriber], AbstractContextManager[object]] = lambda _: nullcontext()
    # Undoes what a hook sets for one of several messages that share a request.
    message_scope: Callable[[], AbstractContextManager[object]] = nullcontext
    # Whether this thread or task already has the connection that the handler will get.
    has_connection: Callable[[], bool] = lambda: False
    # Whether that connection may hold SQLite's write lock.
    may_have_write_lock: Callable[[], bool] = lambda: False
    # Its result may be awaitable.
    discard_dead_connections: Callable[[], object] = lambda: None


@dataclass
class Handling:
    resources: Resources
    subscriber: Subscriber
    consumer: str
    contexts: Sequence[Context]
    # One for each context.
    spans: Sequence[Span]
    attempt: Attempt
    has_committed: bool = False
    # The handler must not hide it.
    _failure: BaseException | None = None

    async def run(self) -> None:
        """Returns only if the messages are done."""
        await tolerating(self._run_as_request, partial(self._may_repeat, with_hooks=True))

    def _may_repeat(self, with_hooks: bool) -> bool:
        """A rollback can undo what a hook has set on the connection, so that hook must run again too."""
        return not self.has_committed and with_hooks == self.attempt.shares_connection_with_hook

    async def _run_as_request(self) -> None:
        self.attempt.shares_connection_with_hook = False

        async with StrictStack() as stack:
            stack.enter_context(self.resources.request_scope(self.subscriber))
            if hook := self.resources.hooks.around_transaction:
                [context] = self.contexts
                with self.attempt.entering_hook():
                    await self._enter_hook(stack, hook, context)
            try:
                await self._handle()
            except BaseException as error:
                self._report_if_final(error)
                raise

    def _report_if_final(self, error: BaseException) -> None:
        # The messages of a shared transaction run again alone, and a first lost connection uses no attempt.
        [context, *others] = self.contexts
        reason = give_up_reason(context, error)
        if others or reason is None or (reason == "attempts" and is_connection_loss(error)):
            return

        if context._on_final_error:
            context._on_final_error(error)

    async def _handle(self) -> None:
        if len(self.contexts) > 1:
            return await self._apply_once(self._call_isolated)
        if self.subscriber.transaction:
            return await self._apply_once(self._call)
        [context] = self.contexts
        context._transact = self._begin
        try:
            with self.resources.lend_pool() as pool:
                self.attempt.calling()
                await tolerating(lambda: self._call(pool, context.message), partial(self._may_repeat, with_hooks=False))
        finally:
            context._transact = None
        if self._failure is not None:
            raise self._failure
        # The relay stores any other message's result, so only a member needs a transaction for it.
        if context.batch and context._result is not None and not self.has_committed:
            await self._transact(lambda _: None)

    async def _apply_once(self, apply: Callable[[Any, Message], object]) -> None:
        messages = [context.message for context in self.contexts]
        consumer = self.subscriber.variant(self.consumer, apply, self._keep_member_result)
        await consumer.apply_once(self.resources.enter, messages, self.attempt)
        self.has_committed, self._failure = True, None
        self.contexts[0]._has_committed = True

    async def _keep_member_result(self, db: Database, message: Message) -> None:
        context = self._context(message)
        if context.batch and context._result is not None:
            await keep_result(db, self.subscriber.name, message, context._result)

    def _context(self, message: Message) -> Context:
        return next(one for one in self.contexts if one.message is message)

    async def _call_isolated(self, db: Any, message: Message) -> None:
        with self.resources.message_scope():
            await isolated(self._call(db, message))

    async def _call(self, db: Any, message: Message) -> None:
        context = self._context(message)
        [span] = (span for span, one in zip(self.spans, self.contexts, strict=True) if one is context)
        given = message if self.subscriber.schedule is None else decode_tick(message)
        handler = partial(call, self.subscriber.handler, db, given, is_async=self.resources.is_async)
        async with StrictStack() as stack:
            stack.enter_context(span.active())
            stack.callback(current.reset, current.set(context))
            stack.callback(handled_topic.reset, handled_topic.set(message.topic))
            if self.resources.hooks.around:
                await self._enter_hook(stack, self.resources.hooks.around, context)
            await self.subscriber.parameters.call(handler, context)
            if self.subscriber.transaction and hasattr(db, "autoflush"):
                # So that `around` covers SQLAlchemy's pending writes and `before_commit` listeners.
                await prepare_commit.get()()

    def _begin(self, work: Work) -> Any:
        self.contexts[0]._transact = None
        self._failure = InvalidInput("the handler did not await its transaction")
        return self._transact(work) if self.resources.is_async else run(self._transact(work))

    async def _transact(self, work: Work) -> None:
        async def apply(connection: Any, _: Message) -> None:
            await call(work, connection)

        try:
            async with self.resources.turn(self.subscriber.name) as end_turn:
                self.attempt.end_turn = end_turn
                # A handler that has the write lock already must not wait for others.
                has_lock = end_turn is None and self.resources.may_have_write_lock()
                async with nullcontext() if has_lock else self.attempt.write_turn(self.resources.is_async):
                    await self._apply_on_live_connection(apply)
        except BaseException as error:
            self._failure, self.contexts[0]._transact = error, self._begin
            raise

    async def _apply_on_live_connection(self, apply: Callable[[Any, Message], object]) -> None:
        """After a database restart, each dead connection in the pool would otherwise repeat the handler's call."""
        for _ in range(STALE_CONNECTIONS_MAX):
            self.attempt.has_stale_connection = False
            try:
                return await self._apply_once(apply)
            except Exception:
                if not self.attempt.has_stale_connection:
                    raise
        await self._apply_once(apply)

    async def _enter_hook(self, stack: AsyncExitStack, hook: Around, context: Context) -> None:
        had_connection = self.resources.has_connection()

        manager = hook(context)
        awaits = self.resources.is_async and hasattr(manager, "__aenter__")
        await resolve(stack.enter_async_context(manager) if awaits else stack.enter_context(manager))

        if not had_connection and self.resources.has_connection():
            self.attempt.shares_connection_with_hook = True
