"""One relay process, and the pipes to it."""

import io
import json
import os
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from . import forks

GRACE_SECONDS = 10


class Child:
    process: Any

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        pipe = subprocess.PIPE
        with forks.lock:
            # Without buffers there are no locks, which a forked process could inherit in a locked state.
            self.process = subprocess.Popen(
                command, bufsize=0, stdin=pipe, stdout=pipe, env=environment, start_new_session=True
            )
            forks.pipes.update((self.process.stdin, self.process.stdout))
        os.set_blocking(self.process.stdin.fileno(), False)
        self._writing = threading.Lock()
        self._hinted_at = 0.0

    def lines(self) -> Iterator[dict[str, Any]]:
        # A relay that is killed can leave half a line. Unlike a generator, `map` does not keep the last line.
        return map(json.loads, filter(lambda line: line.endswith(b"\n"), io.BufferedReader(self.process.stdout)))

    def send(self, fields: Mapping[str, object]) -> None:
        """Does nothing if the relay is gone, and kills one that has stopped reading."""
        if self.process.stdin.closed:
            return
        known = {name: value for name, value in fields.items() if value is not None}
        rest = json.dumps(known, ensure_ascii=False).encode(errors="replace") + b"\n"
        deadline = time.monotonic() + GRACE_SECONDS
        with self._writing, suppress(OSError, ValueError):
            while rest := rest[self.process.stdin.write(rest) or 0 :]:
                if time.monotonic() > deadline:
                    self.process.kill()
                    return
                time.sleep(0.01)

    def hint(self) -> None:
        """Has the relay look for a message that is about to commit. It never waits."""
        if time.monotonic() - self._hinted_at < 0.001 or not self._writing.acquire(blocking=False):
            return
        try:
            self._hinted_at = time.monotonic()
            # A pipe takes so short a line whole or not at all.
            with suppress(OSError, ValueError):
                self.process.stdin.write(b'{"type":"sent"}\n')
        finally:
            self._writing.release()

    def end(self) -> int:
        """Closes the relay's input, and returns its exit status."""
        # Without this line, the relay would count a crash against the running messages.
        self.send({"type": "stop"})
        with self._writing, forks.lock:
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
