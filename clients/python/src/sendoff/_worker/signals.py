"""Turns the first SIGINT or SIGTERM into a call."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager

# `run` wakes this often to let Python call signal handlers, because a library may have taken the wakeup descriptor.
SIGNAL_CHECK_SECONDS = 0.5


@contextmanager
def on_signal(stop: Callable[[], object]) -> Iterator[list[int]]:
    """Yields a list that gets the signal's number.

    An event loop's own handlers would also get the signals of forked processes, which share its wakeup socket.
    """
    received: list[int] = []
    pid = os.getpid()
    before = {number: signal.getsignal(number) or signal.SIG_DFL for number in (signal.SIGINT, signal.SIGTERM)}

    def handle(number: int, _: object) -> None:
        # A second signal acts as usual, and so does the first in a process that a handler has forked.
        restore()
        if os.getpid() == pid:
            received.append(number)
            stop()
        else:
            signal.raise_signal(number)

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, handler)

    try:
        for number in before:
            signal.signal(number, handle)
        yield received
    finally:
        restore()


def pass_to_server(number: int) -> None:
    """A server whose handler was replaced would never stop. One that uses the event loop has had the signal already."""
    handler = signal.getsignal(number)
    module = getattr(getattr(handler, "func", handler), "__module__", None) or ""
    if callable(handler) and module.partition(".")[0] not in ("_signal", "asyncio", "uvloop"):
        signal.raise_signal(number)
