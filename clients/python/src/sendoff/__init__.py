"""Send, admit and acknowledge messages in your own database transaction. `sendoff.aio` is the asyncio version.

## Connections

The first argument of every database call is the connection or session of your transaction.

A write raises `NotInTransaction` if the connection is in autocommit mode and outside a transaction, as SQLAlchemy 1.4's
is before `begin()`; a psycopg pipeline is not one. A session with `autoflush` is flushed first, so that its row locks
put concurrent sends in order. If a session has `binds` to several databases, pass
`session.connection(bind_arguments={"mapper": YourModel})`. If its `get_bind` routes reads elsewhere, Sendoff uses the
engine of its writes.

Wait for every task that uses a connection before its transaction ends; `asyncio.gather` does not after an error, but a
`TaskGroup` does. A late write is refused in autocommit mode, and otherwise joins the connection's next transaction.

On SQLite, a transaction that reads and then writes beside a worker needs `BEGIN IMMEDIATE`, or Python's default mode.
After a plain `BEGIN`, or with sqlite3's `autocommit=False`, the write can fail at once with "database is locked". The
worker warns at its start if it sees `autocommit=False` or a timeout of 0.

## Commits inside a handler

These calls commit nothing in a subscriber's or webhook's function, here `apply`:

- `commit()` and `begin()` flush, check PostgreSQL's deferred constraints and set a savepoint. With Django,
  `commit()` does nothing.
- `rollback()` returns to the last savepoint, or to the start. If `apply` never calls `commit()`, the delivery fails
  with `NotInTransaction`. A `commit()` that raises `IntegrityError` counts as a call. Django refuses the call.
- `close()` acts as `rollback()`. With Django and aiomysql it does nothing, and with asyncpg the delivery fails.

A `COMMIT` statement and `executescript()` are not deferred. PostgreSQL refuses them. On the other databases, a message
that fails after such a commit is quarantined instead of retried.

On PostgreSQL, `commit()` runs each pending check and constraint trigger once, and the constraints return to their
initial modes. The row locks that a foreign key's check takes are held until the real commit. A deferred constraint is
checked again at every `commit()` if another constraint of its schema has the same name and is not deferred. All checks
are repeated if the role cannot read `pg_locks`, or lacks `USAGE` on a constraint's schema.

SQLAlchemy's `before_commit` listeners run at each `commit()`, and when `apply` returns. Its `after_commit` listeners
run once, at the real commit.

A replica cannot see the work of a deferred commit, or of an earlier message in the transaction. From then on,
`get_bind` is called as during a flush. A router that tests `self._flushing`, as SQLAlchemy's recipe does, therefore
sends those reads to the writer.

If a session uses several engines, the others commit before the inbox's. Their writes are not lost, but can be repeated.
The same holds for Django's other databases, also with `ATOMIC_REQUESTS`.

If an `on_commit` callback or `after_commit` listener raises, the message stays applied and the other callbacks run. The
error is logged, or raised by `drain`. For work that needs retries, send another message.

With sqlite3 and psycopg2, `apply` gets an instance of a subclass that forwards to the connection. For psycopg2, making
one briefly opens a second connection; it is then reused. A handler that runs a statement on
`sqlite3.Cursor(connection)`, or psycopg2's equivalent, is rolled back, runs again and gets the real connection from
then on. A `commit()` on the real connection, or on `cursor.connection`, is not deferred.
"""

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
