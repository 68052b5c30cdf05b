"""The workers and commands of one version."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from database import PATIENCE_SECONDS


class Fleet:
    def __init__(self, version: str, binary: Path, client: Path, url: str, folder: Path, release: str) -> None:
        self.release = release
        self.version, self.binary, self.folder = version, binary.resolve(), folder
        self.workers: list[subprocess.Popen[bytes]] = []
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SENDOFF_")} | {
            "PYTHONPATH": str(client),
            "SENDOFF_BINARY": str(self.binary),
            "SENDOFF_STORE": url,
            "SENDOFF_RELAY_LEASE": "4s",
            "SENDOFF_RELAY_PUBLISH_TIMEOUT": "2s",
        }

    def command(self, words: str) -> Any:
        """Returns the last value that the command prints."""
        command = [str(self.binary), "--json", *words.split()]
        output = subprocess.check_output(command, env=self.environment, cwd=self.folder, timeout=PATIENCE_SECONDS)
        return json.loads(output.splitlines()[-1])

    def start(self, count: int) -> None:
        command = [sys.executable, "-B", str(Path(__file__).with_name("application.py")), self.version, self.release]
        with open(self.folder / f"{self.version}.log", "ab") as log:
            for _ in range(count):
                self.workers.append(subprocess.Popen(command, env=self.environment, cwd=self.folder, stderr=log))

    def relays(self) -> set[int]:
        """The process ids of the workers' children."""
        children: set[int] = set()
        for worker in self.workers:
            for path in Path(f"/proc/{worker.pid}/task").glob("*/children"):
                with suppress(FileNotFoundError, ProcessLookupError):  # The thread has ended.
                    children.update(map(int, path.read_text().split()))
        return children

    def stop(self) -> None:
        for worker in self.workers:
            worker.terminate()
        for worker in self.workers:
            assert worker.wait(PATIENCE_SECONDS) == 0, f"one of the {self.version} workers did not stop cleanly"
        self.workers.clear()

    def kill(self) -> None:
        """Leaves claims and leases behind, as the loss of a machine does."""
        # A running worker would replace its relay, and a relay that outlived its worker would release its claims.
        for worker in self.workers:
            worker.send_signal(signal.SIGSTOP)
        for relay in self.relays():
            os.kill(relay, signal.SIGKILL)
        for worker in self.workers:
            worker.kill()
            worker.wait()
        self.workers.clear()
