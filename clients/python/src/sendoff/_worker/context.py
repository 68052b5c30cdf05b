"""What a handler is told besides its message."""

import threading
import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from .. import _outcome, _spans
from .._errors import InvalidInput, Reject, verdict
from .._log import log
from .._message import BATCH_HEADER, Message
from .._sockets import Server

Work = Callable[[Any], object]


@dataclass
class Context:
    subscriber: str
    message: Message
    # One more than the attempts that have failed.
    attempt: int = 1
    is_last_attempt: bool = False
    # Set at the timeout, or when the worker stops waiting. A task is also cancelled.
    # An abort of the message or its batch only sets this event, and leaves the transaction open.
    cancelled: threading.Event = field(default_factory=threading.Event, repr=False)
    # For `on_give_up`: why the message was quarantined, its last error, and how many attempts failed.
    reason: str | None = None
    error: str | None = field(default=None, repr=False)
    attempts: int = 0
    # When the message was sent, by the database's clock. It is None in `run_tick`.
    sent_at: datetime | None = field(default=None, kw_only=True)
    _transact: Callable[[Work], Any] | None = field(default=None, repr=False)
    # As JSON.
    _result: str | None = field(default=None, repr=False)
    _has_committed: bool = field(default=False, repr=False)
    # Called after the rollback, if the attempt's error will quarantine the message.
    _on_final_error: Callable[[BaseException], None] | None = field(default=None, repr=False)

    @property
    def batch(self) -> str | None:
        """The id of the message's batch."""
        return self.message.headers.get(BATCH_HEADER)

    def set_result(self, result: object) -> None:
        """Sets the message's result, which counts if this attempt succeeds. In `on_give_up` it is dropped.

        `message_details` has it for as long as the outcome is kept, and so does a batch's member.

        A value that is not JSON, or is larger than about 8 KiB, is logged and dropped. The message then has no result.
        """
        self._check_uncommitted()

        try:
            self._store_result(result)
        except Exception:  # noqa: BLE001
            self._result = None
            log.warning(
                "subscriber %s: the result of message %r is not JSON, or is too large, so it is not stored",
                *(self.subscriber, self.message.id),
            )

    def _check_uncommitted(self) -> None:
        if self._has_committed:
            raise InvalidInput("set the result before the handler's transaction ends")

    def _store_result(self, result: object) -> None:
        """Raises if the result cannot be stored."""
        self._check_uncommitted()
        _outcome.success(None, result)
        if self.reason is None:
            self._result = _outcome.checked_json("result", result).decode()

    @staticmethod
    def current() -> Context | None:
        """The context of the handler that runs on this thread or task."""
        return current.get()

    def transaction(self, work: Work) -> Any:
        """Calls `work(connection)` in one short transaction that also completes the delivery, so it is applied once.

        Await it in `sendoff.aio`.

        The option `isolation` cannot apply to a session that has already run a query. So with that option, close
        Flask's session or a scoped session before this call. Closing a session discards its uncommitted writes.
        """
        if self._transact is None:
            raise InvalidInput(
                "only a handler with transaction=False can commit a transaction, once, before it returns"
            )
        return self._transact(work)


current: ContextVar[Context | None] = ContextVar("sendoff", default=None)


def give_up_reason(context: Context, error: BaseException) -> str | None:
    """Why a relay would quarantine the message after this error of its handler, if it would."""
    if context.reason or context._has_committed:
        return None

    asked = verdict(error)
    if isinstance(asked, Reject):
        return "permanent"
    return "attempts" if context.is_last_attempt and asked is None else None


def start_span(context: Context, server: Server | None = None) -> _spans.Span:
    return _spans.of_attempt(context.message, context.subscriber, context.attempt, context.reason, server)


@types.coroutine
def isolated(work: Coroutine[Any, Any, None]) -> Generator[Any, Any]:
    """Awaits `work` with a copy of the context variables. Unlike a task, this needs no event loop."""
    variables = copy_context()
    resume: Callable[[Any], Any] = work.send
    value = None
    while True:
        try:
            awaited = variables.run(resume, value)
        except StopIteration:
            return
        try:
            resume, value = work.send, (yield awaited)
        except BaseException as error:  # noqa: BLE001
            resume, value = work.throw, error
