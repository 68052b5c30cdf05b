"""One delivery: its time limit, and its only answer."""

import logging
import threading
import time
import traceback
from base64 import b64decode
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from types import FrameType
from typing import Any

from .._drivers import Database
from .._errors import Reject
from .._guard import Enter
from .._message import Message
from .._once import Attempt
from .pools import Limits
from .subscriber import Subscriber

Frames = Iterable[tuple[FrameType, int]]

_log = logging.getLogger("sendoff")

# The relay waits 30 s beyond the timeout.
_COMMIT_SECONDS = 10
_TEXT_MAX = 1024


class Delivery(Attempt):
    def __init__(
        self, subscriber: Subscriber, line: Mapping[str, Any], send: Callable[[Mapping[str, object]], None]
    ) -> None:
        self.subscriber = subscriber
        self.deadline = time.monotonic() + subscriber.timeout
        # Once this is set, the transaction cannot begin to commit.
        self.abandoned = False
        self.watch: Callable[[Database], AbstractAsyncContextManager[None]] = lambda _: nullcontext()
        self._id = line["id"]
        self._messages = [
            Message(one["id"], one["source"], one["topic"], one["key"], one["headers"], b64decode(one["body"]))
            for one in line["messages"]
        ]
        self._send = send
        self._lock = threading.Lock()
        self._called = False
        self._answered = False

    def is_refused(self, running: Collection["Delivery"], limits: Limits) -> bool:
        """Answers if too many handlers hang. The limit for one subscriber leaves room for the others."""
        own = sum(other.abandoned and other.subscriber is self.subscriber for other in running)
        if own <= limits.abandoned and len(running) < limits.concurrency + limits.abandoned:
            return False
        self._answer(TimeoutError("too many handlers have timed out and not returned"), ())
        return True

    async def apply(self, enter: Enter) -> BaseException | None:
        try:
            await self.subscriber.apply_once(enter, self._messages, self)
        except BaseException as error:  # noqa: BLE001
            return error
        return None

    @asynccontextmanager
    async def transaction(self, db: Database) -> AsyncIterator[None]:
        async with db.transaction(), self.watch(db):
            self._check()
            yield
            with self._lock:
                self._check()
                # A commit cannot be called back, so wait for its outcome.
                self.deadline += _COMMIT_SECONDS

    def calling(self) -> None:
        self._check()
        self._called = True

    def _check(self) -> None:
        if self.abandoned:
            raise TimeoutError("the delivery was abandoned")

    def expire(self, frames: Frames = ()) -> bool:
        """Abandons the delivery and answers, if its time is up."""
        with self._lock:
            if self.abandoned or self._answered or time.monotonic() < self.deadline:
                return False
            self.abandoned = True
        self._answer(TimeoutError(f"the delivery did not finish within {self.subscriber.timeout:g} s"), frames)
        return True

    def finish(self, error: BaseException | None) -> None:
        if not self.abandoned:
            self._answer(error, reversed(list(traceback.walk_tb(None if error is None else error.__traceback__))))

    def _answer(self, error: BaseException | None, frames: Frames) -> None:
        with self._lock:
            if self._answered:
                return
            self._answered = True
        if error is None:
            self._send({"type": "result", "id": self._id, "outcome": "applied"})
            return
        outcome = "unavailable" if not self._called else "rejected" if isinstance(error, Reject) else "failed"
        stack = "\n".join(f"{frame.f_code.co_filename}:{line} in {frame.f_code.co_name}" for frame, line in frames)
        first = self._messages[0]
        _log.log(
            logging.ERROR if outcome == "failed" else logging.WARNING,
            "subscriber %s: a delivery that begins with message %r from %r ended as %s",
            *(self.subscriber.name, first.id, first.source, outcome),
            exc_info=error,
        )
        details = {"error": summary(error), "stack": stack[:_TEXT_MAX]}
        self._send({"type": "result", "id": self._id, "outcome": outcome, **details})


def summary(error: BaseException) -> str:
    """Only the first line: drivers put a statement's parameters on later ones."""
    # There may be no text, or `__str__` may fail.
    with suppress(Exception):
        return f"{type(error).__name__}: {str(error).splitlines()[0]}"[:_TEXT_MAX]
    return type(error).__name__
