"""One relay process, and the pipes to it."""

import io
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from .. import _sockets
from . import forks

GRACE_SECONDS = 10
_WRITES_PER_SECOND = 100


class Child:
    process: Any

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        self._pid = os.getpid()
        with forks.lock:
            # Unlike a pipe, a socket can be ended while a forked process still has it open.
            ours, theirs = socket.socketpair()
            with ours, theirs:
                # gevent makes every socket non-blocking.
                os.set_blocking(theirs.fileno(), True)
                # Without buffers there are no locks, which a forked process could inherit in a locked state.
                self.process = subprocess.Popen(
                    command,
                    bufsize=0,
                    stdin=theirs.fileno(),
                    stdout=subprocess.PIPE,
                    env=environment,
                    start_new_session=True,
                )
                self.process.stdin = io.FileIO(ours.detach(), "w")
            forks.pipes.update((self.process.stdin, self.process.stdout))
        os.set_blocking(self.process.stdin.fileno(), False)
        self._writing = threading.Lock()
        # What the socket has not taken yet. These are answers, so the relay's own limits bound them.
        self._unsent = bytearray()
        self._hinted_at = 0.0

    def lines(self) -> Iterator[dict[str, Any]]:
        # A relay that is killed can leave half a line. Unlike a generator, `map` does not keep the last line.
        return map(json.loads, filter(lambda line: line.endswith(b"\n"), io.BufferedReader(self.process.stdout)))

    def send(self, fields: Mapping[str, object]) -> None:
        """Does nothing if the relay is gone. It does not wait, because the caller may be an event loop."""
        if self.process.stdin.closed:
            return

        known = {name: value for name, value in fields.items() if value is not None}
        line = json.dumps(known, ensure_ascii=False).encode(errors="replace") + b"\n"
        with self._writing:
            is_flushing = bool(self._unsent)
            self._unsent += line
            if is_flushing:
                return
            self._write()
            if not self._unsent:
                return

        try:
            threading.Thread(target=self._flush, name="sendoff-flush", daemon=True).start()
        except RuntimeError:
            self._flush()

    def _write(self) -> int:
        try:
            written = self.process.stdin.write(self._unsent) or 0
        except OSError, ValueError:
            written = len(self._unsent)
        del self._unsent[:written]
        return written

    def _flush(self) -> None:
        """Kills a relay that has stopped reading."""
        refusals = 0
        while refusals < GRACE_SECONDS * _WRITES_PER_SECOND:
            with self._writing:
                refusals = 0 if self._write() else refusals + 1
                if not self._unsent:
                    return
            time.sleep(1 / _WRITES_PER_SECOND)
        self.process.kill()

    def hint(self) -> None:
        """Has the relay look for a message that is about to commit. It never waits."""
        # A forked process could write into the middle of its parent's line.
        if self._pid != os.getpid():
            return
        if time.monotonic() - self._hinted_at < 0.001 or not self._writing.acquire(blocking=False):
            return
        try:
            self._hinted_at = time.monotonic()
            # The socket takes so short a line whole or not at all.
            with suppress(OSError, ValueError):
                if not self._unsent:
                    self.process.stdin.write(b'{"type":"sent"}\n')
        finally:
            self._writing.release()

    def end(self) -> int:
        """Closes the relay's input, and returns its exit status."""
        # Without this line, the relay would count a crash against the running messages.
        self.send({"type": "stop"})
        if self._unsent:
            self._flush()

        with self._writing, forks.lock:
            if not self.process.stdin.closed:
                _sockets.shut_down(self.process.stdin.fileno())
            self.process.stdin.close()
            forks.pipes.discard(self.process.stdin)
        try:
            return int(self.process.wait(GRACE_SECONDS))
        except subprocess.TimeoutExpired:
            self.process.kill()
            return int(self.process.wait())

    def close_output(self) -> None:
        with forks.lock:
            self.process.stdout.close()
            forks.pipes.discard(self.process.stdout)
