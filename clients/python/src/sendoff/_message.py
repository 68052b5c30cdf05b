"""Messages, and how they are built from the arguments of `send`."""

import json as _json
import os
import sys
import time
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, overload
from uuid import UUID

from . import _values
from ._decode import decode
from ._errors import InvalidInput, undecodable
from ._record import RECORD_HEADER, BrokerRecord, read_record
from ._settings import settings
from ._values import Identifier

# None is a JSON value, so it cannot mean "not given".
UNSET: Any = object()

BATCH_HEADER = "sendoff-batch"

# Set while a subscriber's handler runs.
handled_topic: ContextVar[str | None] = ContextVar("sendoff.topic", default=None)


@dataclass(frozen=True)
class Message:
    """A message. Source and id identify it, and stay the same on redelivery. Deliveries have no `due_at`."""

    id: str
    source: str
    topic: str
    key: str | None = None
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    body: bytes = field(default=b"", repr=False)
    due_at: datetime | None = None

    @property
    def record(self) -> BrokerRecord | None:
        """What the broker delivered. None if the message came from no broker."""
        return read_record(self.headers)

    @property
    def is_tombstone(self) -> bool:
        """Whether this is a Kafka record with a null value."""
        return not self.body and self.headers.get("kafka-tombstone") == "true"

    @overload
    def json(self) -> Any: ...

    @overload
    def json[T](self, kind: type[T]) -> T: ...

    def json(self, kind: Any = Any) -> Any:
        """Parses the body, optionally into a dataclass or Pydantic model. A tombstone is JSON's null.

        Raises `Reject` if it is not JSON or does not match, since a retry would not help.

        Such a message is tried again after a deploy. The error has the field's name, but not its value.

        A dataclass ignores unknown fields, and needs every field that has no default. Its fields, or the argument
        itself, can have these types:

        - `str`, `int`, `float`, `bool`, `None`, `Any`, `UUID`, `Decimal`, `datetime`, `date`, `time`, an enum, a
          `Literal` or a `NewType`.
        - A dataclass or model, or a union, `list`, `tuple`, `Sequence`, `dict` or `Mapping` of these types.

        Of a union's dataclasses, the one that fits most of the fields is used. Any other type raises `InvalidInput`.
        """
        if self.is_tombstone:
            return decode(kind, None, "a tombstone's null")

        try:
            return decode(kind, _json.loads(self.body), "body")
        except InvalidInput:
            raise
        except ValueError, RecursionError:
            raise undecodable("the body is not JSON") from None


def stored_headers(stored: str | bytes | None) -> dict[str, str]:
    """A row inserted with SQL may have other scalars as header values, which the relay converts like this."""
    pairs = _json.loads(stored or "{}").items()
    return {name: value if isinstance(value, str) else _json.dumps(value) for name, value in pairs if value is not None}


def stored_body(stored: str | bytes | memoryview | None) -> bytes:
    return stored.encode() if isinstance(stored, str) else bytes(stored or b"")


def new_id() -> str:
    """A UUIDv7. Ids that grow with time keep the index of message ids compact."""
    random = int.from_bytes(os.urandom(10), "big") & ~(0xF << 76 | 0b11 << 62)
    return str(UUID(int=time.time_ns() // 1_000_000 << 80 | 7 << 76 | 0b10 << 62 | random))


def command(action: str, barrier: Identifier, **fields: Any) -> Message:
    """A change to a barrier, for the relay to apply."""
    body = _values.to_json("barrier command", {name: value for name, value in fields.items() if value is not None})
    topic, key = f"{_values.RESERVED_PREFIX}barrier.{action}", f"barrier:{_values.name('barrier id', barrier)}"
    return Message(new_id(), settings.source, topic, key, body=body.encode())


def _trace_headers() -> dict[str, str]:
    # An application that has not imported OpenTelemetry has no span.
    trace = sys.modules.get("opentelemetry.trace")
    context = trace.get_current_span().get_span_context() if trace else None
    if context is None or not context.is_valid:
        return {}
    headers = {"traceparent": f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags & 1:02x}"}
    if context.trace_state:
        headers["tracestate"] = context.trace_state.to_header()
    return headers


def build(
    topic: str,
    *,
    key: Identifier | None,
    json: Any,
    body: bytes | str | None,
    headers: Mapping[str, str] | None,
    id: Identifier | None,
    source: str | None,
    due_at: datetime | None,
) -> Message:
    if not isinstance(headers, Mapping | None):
        raise InvalidInput(f"the headers must be a mapping, not {type(headers).__name__}")
    headers = dict(headers or {})
    # A handler may pass on its message's headers, but the record describes only that message.
    headers.pop(RECORD_HEADER, None)
    names = {name.lower() for name in headers if isinstance(name, str)}
    if json is not UNSET:
        if body is not None:
            raise InvalidInput("give json or body, not both")
        body = settings.json_encoder(json)
        if not isinstance(body, str | bytes):
            raise InvalidInput(f"json_encoder must return str or bytes, not {type(body).__name__}")
        if "content-type" not in names:
            headers["content-type"] = "application/json"
    # A message that reschedules itself would otherwise make one endless trace.
    starts_trace = (handled := handled_topic.get()) is not None and (due_at is not None or topic == handled)
    if "traceparent" not in names and not starts_trace:
        headers.update(_trace_headers())
    _values.check_headers(headers)

    if not isinstance(body, bytes | bytearray | memoryview | str | None):
        raise InvalidInput(f"the body must be bytes or a str, not {type(body).__name__}; pass other values as json")
    content = _values.utf8("body", body) if isinstance(body, str) else bytes(body or b"")
    _values.check_size("body", len(content), settings.body_bytes_max)
    return Message(
        id=new_id() if id is None else _values.name("id", id),
        source=settings.source if source is None else _values.name("source", source),
        topic=_values.topic("topic", topic),
        key=None if key is None else _values.text("key", key, 1024),
        headers=headers,
        body=content,
        due_at=due_at,
    )
