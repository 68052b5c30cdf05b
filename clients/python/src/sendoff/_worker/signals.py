"""Turns the first SIGINT or SIGTERM into a call."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager

# `run` wakes this often to let Python call signal handlers, because a library may have taken the wakeup descriptor.
SIGNAL_CHECK_SECONDS = 0.5


@contextmanager
def on_signal(stop: Callable[[], object]) -> Iterator[None]:
    """An event loop's own handlers would also get the signals of forked processes, which share its wakeup socket."""
    pid = os.getpid()
    before = {number: signal.getsignal(number) or signal.SIG_DFL for number in (signal.SIGINT, signal.SIGTERM)}

    def handle(number: int, _: object) -> None:
        # A second signal acts as usual, and so does the first in a process that a handler has forked.
        restore()
        if os.getpid() == pid:
            stop()
        else:
            signal.raise_signal(number)

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, handler)

    try:
        for number in before:
            signal.signal(number, handle)
        yield
    finally:
        restore()
