"""Kills a relay that has stopped responding."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from .._log import log

_CHECK_SECONDS = 1.0


class Watchdog:
    """It counts its checks instead of reading a clock, so a pause of the application is not the relay's silence."""

    def __init__(self, kill: Callable[[], None]) -> None:
        self._kill = kill
        self._pid = os.getpid()
        self._checks_max = 0.0
        self._lines = 0
        self._is_receiving = False
        self._is_watching = False
        self._closed = threading.Event()

    def expect(self, silence_max_ms: int) -> None:
        self._checks_max = silence_max_ms / 1000
        if self._is_watching:
            return

        # If no thread can start, the next heartbeat tries again.
        with suppress(RuntimeError):
            threading.Thread(target=self._watch, name="sendoff-watchdog", daemon=True).start()
            self._is_watching = True

    @contextmanager
    def receiving(self) -> Iterator[None]:
        """Encloses the work on a line. Nothing is read meanwhile, and the application's logger may be slow."""
        self._is_receiving = True
        try:
            yield
        finally:
            self._lines += 1
            self._is_receiving = False

    def close(self) -> None:
        self._closed.set()

    def _watch(self) -> None:
        silent_checks = 0
        lines = self._lines
        while silent_checks < self._checks_max:
            # Under gevent, this loop continues in a forked process.
            if self._closed.wait(_CHECK_SECONDS) or self._pid != os.getpid():
                return
            silent_checks = 0 if self._is_receiving or lines != self._lines else silent_checks + 1
            lines = self._lines

        self._kill()
        log.error(
            'the relay has stopped responding; replacing it event="relay_frozen"',
            extra={"sendoff": {"event": "relay_frozen"}},
        )
