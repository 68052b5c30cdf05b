"""Reads what has become of a message. The query has all the rules."""

from dataclasses import dataclass
from typing import Any

from . import _values
from ._drivers import database, decode
from ._errors import InvalidInput
from ._queries import query_file
from ._settings import settings
from ._values import Identifier


@dataclass(frozen=True)
class DeliveryStatus:
    """A message's state for one subscriber."""

    subscriber: str
    state: str
    attempts: int
    error: str | None


@dataclass(frozen=True)
class MessageStatus:
    """The state of a message as a whole, and for each of its subscribers."""

    state: str
    attempts: int
    error: str | None
    subscribers: list[DeliveryStatus]


async def message_status(connection: Any, /, id: Identifier, *, source: str | None = None) -> MessageStatus:
    """Returns a message's status. Its state is `unknown` if there is no record of the message, or no longer.

    A status is a dataclass, so `dataclasses.asdict(status)` gives the body of a JSON response. An id that no message
    could have gives the state `unknown`.
    """
    source = settings.source if source is None else _values.name("source", source)
    db = await database(connection)

    stored_id = storable_id(id)
    if stored_id is None:
        return MessageStatus("unknown", 0, None, [])

    if db.dialect == "postgres":
        function = f"{db.name('outbox_message_status')}(CAST(? AS text), CAST(? AS text))"
        sql = f"SELECT subscriber, state, attempts, error FROM {function}"
    else:
        sql = query_file("message-status", db.dialect)
    rows = await db.query(sql, *[stored_id, source] * (sql.count("?") // 2))

    statuses = [
        DeliveryStatus(decode(subscriber), decode(state), int(attempts), decode(error))
        for subscriber, state, attempts, error in rows
    ]
    first = statuses[0]
    return MessageStatus(first.state, first.attempts, first.error, [status for status in statuses if status.subscriber])


def storable_id(id: Identifier) -> str | None:
    """Returns None for an id that no message can have. That is no error, because the id may come from a URL."""
    try:
        return _values.text("id", id, 255)
    except InvalidInput:
        if not isinstance(id, Identifier):
            raise
        return None
