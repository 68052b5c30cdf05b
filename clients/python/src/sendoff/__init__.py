"""Send, admit and acknowledge messages in your own database transaction. `sendoff.aio` is the asyncio version."""

from . import _cancel, _details, _inbox, _outbox, _schema, _status, aio, barrier
from ._details import DeliveryDetails, MessageCounts, MessageDetails, MessagePage
from ._drivers import Isolation, blocking
from ._errors import BarrierRefused, InvalidDelivery, InvalidInput, NotInTransaction, Reject, RetryAfter, SendoffError
from ._handler import handler
from ._message import Message
from ._own_transaction import send_in_own_transaction
from ._record import BrokerRecord
from ._schema import schema
from ._settings import configure
from ._status import DeliveryStatus, MessageStatus
from ._webhook import verify
from ._worker.blocking import Worker
from ._worker.context import Context
from ._worker.limit import Limit
from ._worker.tick import Tick

__all__ = [
    "BarrierRefused",
    "BrokerRecord",
    "Context",
    "DeliveryDetails",
    "DeliveryStatus",
    "InvalidDelivery",
    "InvalidInput",
    "Isolation",
    "Limit",
    "Message",
    "MessageCounts",
    "MessageDetails",
    "MessagePage",
    "MessageStatus",
    "NotInTransaction",
    "Reject",
    "RetryAfter",
    "SendoffError",
    "Tick",
    "Worker",
    "admit",
    "aio",
    "barrier",
    "cancel",
    "configure",
    "count_messages",
    "handler",
    "list_messages",
    "message_details",
    "message_status",
    "migrate",
    "schema",
    "send",
    "send_all",
    "send_in_own_transaction",
    "send_once",
    "verify",
]

send = blocking(_outbox.send)
send_all = blocking(_outbox.send_all)
send_once = blocking(_outbox.send_once)
cancel = blocking(_cancel.cancel)
message_status = blocking(_status.message_status)
message_details = blocking(_details.message_details)
list_messages = blocking(_details.list_messages)
count_messages = blocking(_details.count_messages)
admit = blocking(_inbox.admit)
migrate = blocking(_schema.migrate)
