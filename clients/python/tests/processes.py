"""Starts, watches and kills the processes of a test."""

import os
import signal
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from drivers import PATIENCE_SECONDS

# Makes retries and takeovers quick.
QUICK = {
    "SENDOFF_RELAY_LEASE": "3s",
    "SENDOFF_RELAY_PUBLISH_TIMEOUT": "2s",
    "SENDOFF_RELAY_POLL": "20ms",
    "SENDOFF_RELAY_BACKOFF_FIRST": "20ms",
    "SENDOFF_RELAY_BACKOFF_MAX": "50ms",
}


def eventually(condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def post(port, path, body=""):
    """Returns the status, or 502 if the server is down."""
    connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)
    try:
        connection.request("POST", path, body)
        return connection.getresponse().status
    except OSError, HTTPException:
        return 502
    finally:
        connection.close()


def command_line(pid):
    """It is empty once the process has ended."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
    return []


def relays(pid):
    """The relays among the descendants of a process."""
    children = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            children += map(int, listing.read_text().split())
    own = [child for child in children if command_line(child)[1:] == [b"worker"]]
    return own + [relay for child in children for relay in relays(child)]


@contextmanager
def running(command, variables, **options):
    """Runs a program in a process group of its own, which is killed at the end."""
    process = subprocess.Popen(command, env=os.environ | QUICK | variables, start_new_session=True, **options)
    with process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
