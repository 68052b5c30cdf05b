"""One delivery: its time limit, and its only answer."""

import logging
import threading
import time
import traceback
from base64 import b64decode
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from types import FrameType
from typing import Any

from .. import _queries
from .._drivers import Database, resolve
from .._errors import Reject, RetryAfter, SendoffError, verdict
from .._log import log
from .._message import Message
from .._once import Attempt, Enter
from .._progress import Progress, Send
from .._sockets import Server
from .._values import instant
from . import read_only
from .checks import is_disconnected, may_be_outage
from .context import Context, give_up_reason, start_span
from .detail import detail
from .handling import Handling, Resources
from .pools import ABANDONED_MAX, Limits
from .session import Session
from .subscriber import TRANSACTION_MAX, Subscriber
from .summary import summary

Frames = Iterable[tuple[FrameType, int]]
# The relay chooses the frames to keep.
_STACK_MAX = 16384


# The relay waits 30 s beyond the timeout.
_COMMIT_SECONDS = 10
_HANGS_PER_MESSAGE = 2


class Delivery(Attempt):
    def __init__(
        self,
        subscriber: Subscriber,
        line: Mapping[str, Any],
        send: Send,
        server: Server | None,
        progress: Progress,
    ) -> None:
        self.subscriber = subscriber
        self.deadline = time.monotonic() + subscriber.timeout
        # Once this is set, the transaction cannot begin to commit.
        self.abandoned = False
        # The handlers have returned. A cancellation now could cost the pool a connection.
        self.is_ending = False
        self.session = Session()
        self._db: Database | None = None
        self._id = line["id"]
        self._messages = [
            Message(one["id"], one["source"], one["topic"], one["key"], one["headers"], b64decode(one["body"]))
            for one in line["messages"]
        ]
        self._consumer = line["consumer"]
        self._contexts = [self._context(*pair) for pair in zip(self._messages, line["messages"], strict=True)]
        self._spans = [start_span(context, server) for context in self._contexts]
        self.claims = [(one["seq"], one["claim"]) for one in line["messages"]]
        self._send = send
        self._progress = progress
        self._calls = 0
        self._error_after_commit: BaseException | None = None
        self._lock = threading.Lock()
        # The outcome that an error would have now.
        self._failure = "unavailable"
        self._answered = False
        self._is_stuck = False
        self._is_exclusive: bool = line.get("exclusive", False)
        self._takes_turns: bool = line.get("takes_turns", False)
        # The answer that waits for an overdue handler to return.
        self._timeout: tuple[TimeoutError, Frames] | None = None

    def _context(self, message: Message, fields: Mapping[str, Any]) -> Context:
        attempt, why = (fields["attempt"], fields["last_attempt"]), fields.get("give_up", {})
        give_up = why.get("reason"), why.get("error"), why.get("attempts", 0)
        sent_at = instant(fields["sent_at_us"])
        return Context(self.subscriber.name, message, *attempt, threading.Event(), *give_up, sent_at=sent_at)

    def signal(self, seq: int | None = None) -> None:
        """Sets `context.cancelled` for the message with this seq, or for all messages."""
        for (own_seq, _), context in zip(self.claims, self._contexts, strict=True):
            if seq in (None, own_seq):
                context.cancelled.set()

    @property
    def _is_aborted(self) -> bool:
        return not self.abandoned and any(context.cancelled.is_set() for context in self._contexts)

    def is_refused(self, running: Collection[Delivery], limits: Limits) -> bool:
        """Answers if too many handlers hang. One message leaves room for others, and so does one subscriber."""
        own = [other for other in running if other.abandoned and other.subscriber is self.subscriber]
        spare = limits.abandoned if any(other.session.keeps_place for other in own) else ABANDONED_MAX
        repeats = sum(message in other._messages for other in own for message in self._messages)

        if repeats >= _HANGS_PER_MESSAGE or (repeats and len(own) >= spare):
            self._failure, reason = "failed", "an earlier attempt has timed out and not returned"
        elif len(own) > spare or _lacks_connection(running, limits, has_hung=bool(own)):
            self._is_stuck, reason = True, "too many handlers have timed out and not returned; restart the process"
        else:
            return False
        self._answer(TimeoutError(reason), ())
        return True

    async def apply(self, resources: Resources) -> BaseException | None:
        try:
            # The statements of a shared transaction appear under its first message.
            with self._spans[0].active():
                await Handling(resources, self.subscriber, self._consumer, self._contexts, self._spans, self).run()
        except BaseException as error:  # noqa: BLE001
            return error
        finally:
            with suppress(Exception):
                await resolve(resources.forget())
        return None

    @asynccontextmanager
    async def transaction(self, db: Database) -> AsyncIterator[None]:
        self._db, self.is_ending = db, False
        seconds = min(self.subscriber.timeout, TRANSACTION_MAX.total_seconds())
        is_handlers_fault = False
        try:
            with self.session.held(db):
                self._check()
                async with db.transaction(), self.session.limited(db, seconds, self.subscriber.isolation):
                    self._check()
                    try:
                        yield
                    except Exception as error:
                        if self._failure == "failed" and read_only.is_refusal(error):
                            # PostgreSQL lets a transaction that has written go on writing.
                            is_handlers_fault = db.dialect != "mysql" or not await read_only.refuses_writes(db)
                        raise
                    finally:
                        self.is_ending = True
                    with self._lock:
                        self._check()
                        # A commit cannot be called back, so wait for its outcome.
                        self.deadline += _COMMIT_SECONDS
        except Exception as error:
            if self.abandoned:
                raise
            if read_only.is_refusal(error) and not is_handlers_fault:
                self._failure = "unavailable"
                await read_only.discard(db)
            elif self._failure == "failed" and await is_disconnected(db):
                self._failure = "disconnected"
            raise

    @contextmanager
    def entering_hook(self) -> Iterator[None]:
        """The hook's error uses an attempt, but a lack of connections after it does not."""
        self.calling()
        try:
            yield
        except Exception as error:
            if may_be_outage(error):
                self._failure = "disconnected"
            raise

        with self._lock:
            self._check()
            self._failure = "unavailable"

    def calling(self) -> None:
        with self._lock:
            self._check()
            self._failure = "failed"
            self._calls += 1

    async def keep_results(self, db: Database, applied: Sequence[Message]) -> None:
        for index, context in enumerate(self._contexts):
            if (result := context._result) is None or context.message not in applied:
                continue

            seq, claim = self.claims[index]
            arguments: _queries.Arguments = {"seq": seq, "claim": claim, "result": result}
            if db.dialect == "postgres":
                await _queries.call_function(db, "delivery_keep_result", arguments)
            else:
                await db.execute(*_queries.statement(db, "keep-result", arguments))

    def failed_after_commit(self, consumer: str, first: Message, error: BaseException) -> None:
        super().failed_after_commit(consumer, first, error)
        self._error_after_commit = error

    def _check(self) -> None:
        if self.abandoned:
            raise TimeoutError("the delivery was abandoned")

    def expire(self, frames: Frames = ()) -> bool:
        """Abandons the delivery and tells the relay, if its time is up."""
        with self._lock:
            if self.abandoned or self._answered or time.monotonic() < self.deadline:
                return False
            self.abandoned = True
        self.signal()
        self.session.cut()

        error = TimeoutError(f"the delivery did not finish within {self.subscriber.timeout:g} s")
        if self._waits_for_handler():
            self._timeout = error, list(frames)
            self._send({"type": "overdue", "id": self._id})
        else:
            self._answer(error, frames)
        return True

    def _waits_for_handler(self) -> bool:
        """Whether an answer at the timeout could start a successor that must not run beside this handler."""
        has_been_called = self._failure != "unavailable"
        return self._is_exclusive and has_been_called

    def abandon(self) -> bool:
        """Gives up without an answer, because the worker stops. Returns false if it has already timed out."""
        with self._lock:
            has_timed_out, self.abandoned = self.abandoned, True
            has_answered, self._answered = self._answered, True
        if not has_answered:
            self._end_spans(TimeoutError() if has_timed_out else SendoffError())
        if has_timed_out:
            return False
        self.signal()
        self.session.cut()
        first = self._messages[0]
        log.warning(
            "subscriber %s: the worker stops, and abandons the handler of message %r from %r",
            *(self.subscriber.name, first.id, first.source),
        )
        return True

    async def end_session(self, enter: Enter) -> None:
        """Follows `expire` or `abandon`. The turn ends last, because the next handler may get the same connection."""
        try:
            await self.session.end(enter)
        finally:
            if end_turn := self.end_turn:
                end_turn()

    def release(self, error: BaseException) -> None:
        """Leaves the delivery to any worker without using an attempt, because this process cannot run it."""
        self._failure = "unavailable"
        self._answer(error, ())

    def finish(self, error: BaseException | None) -> None:
        if self._timeout:
            self._answer(*self._timeout)
        # While the worker stops at exit, Python refuses new threads and futures.
        elif type(error) is RuntimeError and str(error).endswith("interpreter shutdown"):
            self.release(error)
        elif not self.abandoned:
            self._answer(error, reversed(list(traceback.walk_tb(None if error is None else error.__traceback__))))

    def _answer(self, error: BaseException | None, frames: Frames) -> None:
        with self._lock:
            if self._answered:
                return
            self._answered = True
        if error is not None and self._db is not None and self._db.committed:
            # A callback has hung, or raised something such as SystemExit.
            self.failed_after_commit(self.subscriber.name, self._messages[0], error)
            error = None
        self._end_spans(error)
        result = self._success() if error is None else self._report(error, frames)
        self._record_progress(error)
        self._send({"type": "result", "id": self._id, **result})

    def _success(self) -> Mapping[str, object]:
        """If no transaction has stored the handler's result, the relay does."""
        has_committed = self._db is not None and self._db.committed
        result = None if self.subscriber.transaction or has_committed else self._contexts[0]._result
        return {"outcome": "applied"} if result is None else {"outcome": "applied", "result": result}

    def _record_progress(self, error: BaseException | None) -> None:
        # A hook, or a transaction of the handler's own, announces the same call again.
        self._progress.delivered(self._messages, min(self._calls, len(self._messages)))

        if self._error_after_commit is not None:
            self._progress.failed(self._error_after_commit)
        elif error is not None and self._failure != "unavailable" and not self._is_final_and_expected(error):
            self._progress.failed(error)

    def _is_final_and_expected(self, error: BaseException) -> bool:
        """A drain does not raise the error of an aborted handler, or that of a member that has failed for good."""
        return self._is_aborted or any(context.batch and give_up_reason(context, error) for context in self._contexts)

    def _end_spans(self, error: BaseException | None) -> None:
        for span in self._spans:
            # The application's span processors run here.
            with suppress(Exception):
                span.end(error)

    def _report(self, error: BaseException, frames: Frames) -> Mapping[str, object]:
        """Logs a failure, and returns the fields of its result."""
        asked = verdict(error)
        if isinstance(asked, RetryAfter):
            after_ms = round(asked.delay.total_seconds() * 1000)
            return {
                "outcome": "throttled" if asked.pause else "postponed",
                "after_ms": after_ms,
                "error": summary(asked),
            }
        outcome = "rejected" if isinstance(asked, Reject) else self._failure
        stack = "\n".join(f"{frame.f_code.co_filename}:{line} in {frame.f_code.co_name}" for frame, line in frames)
        first = self._messages[0]
        others = f" and {len(self._messages) - 1} more" if len(self._messages) > 1 else ""
        log.write(
            logging.ERROR if outcome == "failed" and not self._is_aborted else logging.WARNING,
            "subscriber %s could not handle message %r from %r%s (%s)",
            *(self.subscriber.name, first.id, first.source, others, outcome),
            exc_info=error,
        )
        return {
            "outcome": outcome,
            "undecodable": isinstance(asked, Reject) and asked._is_undecodable,
            "stuck": self._is_stuck,
            "error": summary(asked or error),
            "detail": detail(error),
            "stack": stack[:_STACK_MAX],
        }


def _lacks_connection(running: Collection[Delivery], limits: Limits, *, has_hung: bool) -> bool:
    """Whether handlers that hang have left a subscriber no connection. One with such handlers never takes the last."""
    if limits.pool_size is None:
        return False

    hung = sum(other.abandoned and other.session.keeps_place for other in running)
    if not has_hung:
        return hung >= limits.pool_size

    working = sum(not other.abandoned for other in running)
    return hung + working >= max(limits.pool_size - 1, limits.concurrency + 1)
