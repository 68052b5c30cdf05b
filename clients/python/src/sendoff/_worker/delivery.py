"""One delivery: its time limit, and its only answer."""

import logging
import threading
import time
import traceback
from base64 import b64decode
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import asynccontextmanager
from types import FrameType
from typing import Any

from .._drivers import Database, database
from .._errors import Reject, RetryAfter
from .._message import Message
from .._once import Attempt
from .context import Context
from .detail import detail
from .handling import Handling, Resources
from .pools import ABANDONED_MAX, Limits
from .session import Session
from .subscriber import TRANSACTION_MAX, Subscriber
from .summary import TEXT_MAX, summary

Frames = Iterable[tuple[FrameType, int]]

_log = logging.getLogger("sendoff")

# The relay waits 30 s beyond the timeout.
_COMMIT_SECONDS = 10
_HANGS_PER_MESSAGE = 2


class Delivery(Attempt):
    def __init__(
        self, subscriber: Subscriber, line: Mapping[str, Any], send: Callable[[Mapping[str, object]], None]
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
        self._cancelled = threading.Event()
        self._consumer = line.get("consumer", subscriber.name)
        self._contexts = [self._context(*pair) for pair in zip(self._messages, line["messages"], strict=True)]
        # The binary of 0.1.3 sends none.
        self.claims = [(one["seq"], one["claim"]) for one in line["messages"] if "claim" in one]
        self._send = send
        self._lock = threading.Lock()
        # The outcome that an error would have now.
        self._failure = "unavailable"
        self._answered = False

    def _context(self, message: Message, fields: Mapping[str, Any]) -> Context:
        attempt, why = (fields.get("attempt", 1), fields.get("last_attempt", False)), fields.get("give_up", {})
        give_up = why.get("reason"), why.get("error"), why.get("attempts", 0)
        return Context(self.subscriber.name, message, *attempt, self._cancelled, *give_up)

    def is_refused(self, running: Collection["Delivery"], limits: Limits) -> bool:
        """Answers if too many handlers hang. One message leaves room for others, and so does one subscriber."""
        hanging = [other for other in running if other.abandoned]
        spare = limits.abandoned if any(other.session.keeps_place for other in hanging) else ABANDONED_MAX
        own = [other for other in hanging if other.subscriber is self.subscriber]
        repeats = sum(message in other._messages for other in own for message in self._messages)
        if repeats >= _HANGS_PER_MESSAGE or (repeats and len(own) >= spare):
            self._failure, reason = "failed", "an earlier attempt has timed out and not returned"
        elif len(own) > spare or len(running) >= limits.concurrency + spare:
            reason = "too many handlers have timed out and not returned; restart the process"
        else:
            return False
        self._answer(TimeoutError(reason), ())
        return True

    async def apply(self, resources: Resources) -> BaseException | None:
        try:
            await Handling(resources, self.subscriber, self._consumer, self._contexts, self).run()
        except BaseException as error:  # noqa: BLE001
            return error
        return None

    @asynccontextmanager
    async def transaction(self, db: Database) -> AsyncIterator[None]:
        self._db, self.is_ending = db, False
        seconds = min(self.subscriber.timeout, TRANSACTION_MAX.total_seconds())
        try:
            with self.session.held(db):
                self._check()
                async with db.transaction(), self.session.limited(db, seconds):
                    self._check()
                    try:
                        yield
                    finally:
                        self.is_ending = True
                    with self._lock:
                        self._check()
                        # A commit cannot be called back, so wait for its outcome.
                        self.deadline += _COMMIT_SECONDS
        except Exception:
            if self._failure == "failed" and not self.abandoned and await _is_disconnected(db):
                self._failure = "disconnected"
            raise

    def calling(self) -> None:
        self._check()
        self._failure = "failed"

    def _check(self) -> None:
        if self.abandoned:
            raise TimeoutError("the delivery was abandoned")

    def expire(self, frames: Frames = ()) -> bool:
        """Abandons the delivery and answers, if its time is up."""
        with self._lock:
            if self.abandoned or self._answered or time.monotonic() < self.deadline:
                return False
            self.abandoned = True
        self._cancelled.set()
        self.session.cut()
        self._time_out(TimeoutError(f"the delivery did not finish within {self.subscriber.timeout:g} s"), frames)
        return True

    def _time_out(self, error: TimeoutError, frames: Frames) -> None:
        self._answer(error, frames)

    def abandon(self) -> bool:
        """Gives up without an answer, because the worker stops. Returns false if it has already timed out."""
        with self._lock:
            if self.abandoned:
                return False
            self.abandoned = True
        self._cancelled.set()
        self.session.cut()
        first = self._messages[0]
        _log.warning(
            "subscriber %s: the worker stops, and abandons a delivery that begins with message %r from %r",
            *(self.subscriber.name, first.id, first.source),
        )
        return True

    def finish(self, error: BaseException | None) -> None:
        if not self.abandoned:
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
        if error is None:
            self._send({"type": "result", "id": self._id, "outcome": "applied"})
            return
        if isinstance(error, RetryAfter) and self.claims:
            retry = {"outcome": "throttled" if error.pause else "postponed", "error": summary(error)}
            self._send(
                {"type": "result", "id": self._id, "after_ms": round(error.delay.total_seconds() * 1000), **retry}
            )
            return
        outcome = "rejected" if isinstance(error, Reject) else self._failure
        stack = "\n".join(f"{frame.f_code.co_filename}:{line} in {frame.f_code.co_name}" for frame, line in frames)
        first = self._messages[0]
        _log.log(
            logging.ERROR if outcome == "failed" else logging.WARNING,
            "subscriber %s: a delivery that begins with message %r from %r ended as %s",
            *(self.subscriber.name, first.id, first.source, outcome),
            exc_info=error,
        )
        details = {"error": summary(error), "detail": detail(error), "stack": stack[:TEXT_MAX]}
        self._send({"type": "result", "id": self._id, "outcome": outcome, **details})


async def _is_disconnected(db: Database) -> bool:
    if db.dialect == "sqlite":
        return False
    try:
        # After a rollback, a SQLAlchemy session is bound to another connection.
        db = await database(db.connection)
        async with db.transaction():
            await db.query("SELECT 1")
    except Exception:  # noqa: BLE001
        return True
    return False
