"""The functions of `sendoff` for asynchronous connections."""

from .._cancel import cancel
from .._details import count_messages, list_messages, message_details
from .._handler import async_handler as handler
from .._inbox import admit
from .._outbox import send, send_all, send_once
from .._own_transaction import async_send_in_own_transaction as send_in_own_transaction
from .._schema import migrate
from .._status import message_status
from .._worker.aio import Worker
from . import barrier

__all__ = [
    "Worker",
    "admit",
    "barrier",
    "cancel",
    "count_messages",
    "handler",
    "list_messages",
    "message_details",
    "message_status",
    "migrate",
    "send",
    "send_all",
    "send_in_own_transaction",
    "send_once",
]
