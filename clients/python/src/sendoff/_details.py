"""Reads messages with their times and results, singly or in pages, and counts them. The queries have all the rules."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, overload

from . import _queries, _values
from ._drivers import Row, database, decode
from ._errors import InvalidInput
from ._message import Message, stored_body, stored_headers
from ._settings import settings
from ._status import storable_id
from ._values import Identifier

_STATES = ("quarantined", "retrying", "running", "waiting", "delayed", "discarded", "skipped", "superseded", "handled")
_POSITION = re.compile("-".join(["(0|[1-9][0-9]{0,17})"] * 3))
_PAGE_MAX = 1000
_FILTER_BYTES_MAX = 1024
_COLUMNS = 17


@dataclass(frozen=True, kw_only=True)
class DeliveryDetails:
    """A message's state for one subscriber, with its names, times and result. The times are in UTC."""

    id: str
    source: str
    topic: str
    key: str | None
    # None while the message is in the outbox.
    subscriber: str | None
    state: str
    attempts: int
    error: str | None
    sent_at: datetime
    # The due time of a message that was delayed.
    due_at: datetime | None
    # While it is retrying, the earliest time of the next attempt.
    retry_at: datetime | None
    # When a worker took the message for its latest attempt.
    started_at: datetime | None
    # When it ended or was quarantined.
    ended_at: datetime | None
    # When it was aborted. The state says whether that came in time.
    cancelled_at: datetime | None
    # What a successful handler gave to `set_result`.
    result: Any = field(repr=False)
    # These two are None without `with_bodies`, and once the message has ended.
    headers: Mapping[str, str] | None = field(repr=False)
    body: bytes | None = field(repr=False)

    @overload
    def json(self) -> Any: ...

    @overload
    def json[T](self, kind: type[T]) -> T: ...

    def json(self, kind: Any = Any) -> Any:
        """Parses the body as `Message.json` does. Raises `InvalidInput` if `body` is None."""
        if self.body is None:
            raise InvalidInput("there is no body; it needs with_bodies=True, and is deleted when the message ends")
        return Message(self.id, self.source, self.topic, self.key, self.headers or {}, self.body).json(kind)


@dataclass(frozen=True, kw_only=True)
class MessageDetails(DeliveryDetails):
    """A message as a whole, and for each of its subscribers. The whole is the one that needs the most attention."""

    subscribers: list[DeliveryDetails]


@dataclass(frozen=True)
class MessagePage:
    """A message has an entry for each of its subscribers. Only a `next` of None marks the last page."""

    messages: list[DeliveryDetails]
    next: str | None


@dataclass(frozen=True)
class MessageCounts:
    """The number of messages in each state. For the states in `capped`, it is only a lower bound."""

    counts: dict[str, int]
    capped: list[str]


async def message_details(
    connection: Any, /, id: Identifier, *, source: str | None = None, with_bodies: bool = False
) -> MessageDetails | None:
    """Like `message_status`, with the message's times and results. Returns None if its state is unknown."""
    arguments = {
        "id": storable_id(id),
        "source": settings.source if source is None else _values.name("source", source),
        "with_bodies": _values.flag("with_bodies", with_bodies),
    }
    db = await database(connection)

    rows = [] if arguments["id"] is None else await _queries.read(db, "message-details", arguments)
    found = [_details(row) for row in rows]
    if not found:
        return None
    return MessageDetails(**vars(found[0]), subscribers=[one for one in found if one.subscriber is not None])


async def list_messages(
    connection: Any,
    /,
    *,
    subscriber: str | None = None,
    state: str | None = None,
    topic: str | None = None,
    key: Identifier | None = None,
    after: str | None = None,
    limit: int = 50,
    with_bodies: bool = False,
) -> MessagePage:
    """Returns a page of the messages of all sources. For the following page, pass its `next` as `after`.

    The cost is bounded, so a page is short or even empty if few of the rows that it has read match.
    """
    if state is not None and state not in _STATES:
        raise InvalidInput(f"state must be one of {', '.join(_STATES)}")
    if after is not None and not (isinstance(after, str) and _POSITION.fullmatch(after)):
        raise InvalidInput("after must be the `next` of an earlier page")

    arguments = {
        **_filters(subscriber=subscriber, state=state, topic=topic, key=key, after=after),
        "max_rows": _values.count("limit", limit, _PAGE_MAX),
        "with_bodies": _values.flag("with_bodies", with_bodies),
    }
    rows = await _queries.read(await database(connection), "list-messages", arguments)

    # An empty page has one row without an id, which carries `next`.
    return MessagePage([_details(row) for row in rows if row[0] is not None], decode(rows[0][_COLUMNS]))


async def count_messages(
    connection: Any, /, *, subscriber: str | None = None, topic: str | None = None, key: Identifier | None = None
) -> MessageCounts:
    """Counts the messages of all sources in each state, at a bounded cost. Each subscriber's delivery counts once."""
    filters = _filters(subscriber=subscriber, topic=topic, key=key)
    rows = await _queries.read(await database(connection), "count-messages", filters)

    counts = {decode(state): int(messages) for state, messages, _ in rows}
    return MessageCounts(counts, [decode(state) for state, _, is_capped in rows if int(is_capped)])


def _filters(**given: object) -> _queries.Arguments:
    return {
        name: None if value is None else _values.text(name, value, _FILTER_BYTES_MAX) for name, value in given.items()
    }


def _details(row: Row) -> DeliveryDetails:
    id, source, topic, key, subscriber, state, attempts, error, *times, result, headers, body = row[:_COLUMNS]
    sent_at, due_at, retry_at, started_at, ended_at, cancelled_at = times

    return DeliveryDetails(
        id=_text(id),
        source=_text(source),
        topic=_text(topic),
        key=_text(key),
        subscriber=_text(subscriber),
        state=_text(state),
        attempts=int(attempts),
        error=_text(error),
        sent_at=_values.instant(sent_at),
        due_at=_values.optional_instant(due_at),
        retry_at=_values.optional_instant(retry_at),
        started_at=_values.optional_instant(started_at),
        ended_at=_values.optional_instant(ended_at),
        cancelled_at=_values.optional_instant(cancelled_at),
        result=_result(result),
        headers=None if headers is None and body is None else _headers(headers),
        body=None if body is None else stored_body(body),
    )


# Another program may have stored anything in the following columns, and one bad row must not fail a page.


def _text(value: Any) -> Any:
    return value.decode(errors="replace") if isinstance(value, bytes | bytearray) else value


def _result(stored: str | bytes | None) -> Any:
    with suppress(ValueError, RecursionError):
        return json.loads(stored or "null")
    return None


def _headers(stored: str | bytes | None) -> dict[str, str]:
    with suppress(ValueError, RecursionError, AttributeError, TypeError):
        return stored_headers(stored)
    return {}
