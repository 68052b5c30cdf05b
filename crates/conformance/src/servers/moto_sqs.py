"""Makes moto's SQS correct under concurrent requests.

SQS delivers no message of a FIFO group while another message of that group is in flight. moto reads
the groups in flight only when a poll starts, so two polls can each get a message of one group.
moto also deletes without a lock, which can lose a message that is sent at the same time.
"""

import threading
import time
from collections.abc import Callable
from typing import Any

from moto.sqs.models import Message, Queue, SQSBackend

# Nothing notifies a poll when a delay or a visibility timeout ends.
RECHECK_SECONDS = 0.25

changed = threading.Condition()


def locked(change: Callable[..., None]) -> Callable[..., None]:
    def call(*args: Any, **kwargs: Any) -> None:
        with changed:
            change(*args, **kwargs)
            changed.notify_all()

    return call


def receive_message(
    backend: SQSBackend,
    queue_name: str,
    count: int,
    wait_seconds: int,
    *args: Any,
    _original: Callable[..., list[Message]] = SQSBackend.receive_message,
) -> list[Message]:
    """Runs a long poll as a series of short polls, each under the lock."""
    deadline = time.monotonic() + wait_seconds
    with changed:
        while True:
            messages = _original(backend, queue_name, count, 0, *args)
            remaining = deadline - time.monotonic()
            if messages or remaining <= 0:
                return messages
            changed.wait(min(remaining, RECHECK_SECONDS))


Queue.add_message = locked(Queue.add_message)
Queue.delete_message = locked(Queue.delete_message)
SQSBackend.change_message_visibility = locked(SQSBackend.change_message_visibility)
SQSBackend.receive_message = receive_message
