"""What a started worker has done. A test's drain may begin only after the worker has taken the messages."""

import copy
import threading
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from weakref import WeakSet

from ._errors import SendoffError
from ._message import Message

Send = Callable[[Mapping[str, object]], None]

_MESSAGES_MAX = 10_000


class Progress:
    """Any thread may use it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._calls = 0
        self._error: BaseException | None = None
        self._delivered: deque[int] = deque(maxlen=_MESSAGES_MAX)
        self._send: Send | None = None
        self._unanswered = 0
        self._waiters = 0
        self._is_closed = False
        _all.add(self)

    def relay_is_ready(self, send: Send) -> None:
        with self._changed:
            self._send = send
            # An earlier relay has ended without answering these.
            for _ in range(self._unanswered):
                send({"type": "drain"})

    def drained(self) -> None:
        with self._changed:
            self._unanswered -= 1
            self._changed.notify_all()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def delivered(self, messages: Iterable[Message], calls: int) -> None:
        with self._changed:
            self._delivered.extend(map(_fingerprint, messages))
            self._calls += calls

    def failed(self, error: BaseException) -> None:
        with self._changed:
            if self._error is None:
                self._error = error if self._waiters else _without_frames(error)
                self._changed.notify_all()

    def has_delivered(self, message: Message) -> bool:
        with self._changed:
            return _fingerprint(message) in self._delivered

    def wait(self, seconds: float) -> bool:
        """Waits until the relay has nothing to do now, or a handler has failed. Returns false at the timeout."""
        with self._changed:
            # A relay that has never been ready has taken no message.
            if self._send is None:
                return True

            self._unanswered += 1
            self._send({"type": "drain"})

            self._waiters += 1
            try:
                is_done = self._changed.wait_for(
                    lambda: not self._unanswered or self._error is not None or self._is_closed, seconds
                )
            finally:
                self._waiters -= 1

            if self._is_closed:
                raise SendoffError("the worker was stopped during drain", "relay")
            return is_done

    def take(self) -> int:
        """Returns the number of handlers' calls since the last time, or raises their first error."""
        with self._changed:
            try:
                if self._error is not None:
                    raise self._error
                return self._calls
            finally:
                self._calls = 0
                self._error = None

    def forget(self) -> None:
        with self._changed:
            self._calls = 0
            self._error = None
            self._delivered.clear()


_all: WeakSet[Progress] = WeakSet()


def forget_all() -> None:
    for progress in list(_all):
        progress.forget()


def _fingerprint(message: Message) -> int:
    return hash((message.source, message.id))


def _without_frames(error: BaseException) -> BaseException:
    """In production no drain comes, and a traceback would keep the handler's variables alive for good."""
    kind = type(error)
    # `copy` fails if the constructor's parameters differ from `args`.
    makers: list[Callable[[], BaseException]] = [lambda: copy.copy(error), lambda: kind.__new__(kind, *error.args)]
    for make in makers:
        with suppress(Exception):
            bare = make()
            bare.args = error.args
            vars(bare).update(vars(error))
            return bare
    return SendoffError(f"a handler raised {kind.__name__}; see the log", "relay")
