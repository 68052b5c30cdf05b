"""What a broker delivered, before it became a message."""

import json
from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

RECORD_HEADER = "sendoff-record"

_EPOCH = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, kw_only=True)
class BrokerRecord:
    """A record's position and time, and its key and headers as the producer wrote them."""

    broker: str
    topic: str
    partition: int | None = None
    offset: int | None = None
    id: str | None = None
    time: datetime | None = None
    key: bytes | None = field(default=None, repr=False)
    headers: list[tuple[str, bytes | None]] = field(default_factory=list, repr=False)

    def header(self, name: str) -> bytes | None:
        """The value of the last header with this name."""
        return dict(self.headers).get(name)


def read_record(headers: Mapping[str, str]) -> BrokerRecord | None:
    """None if the header is missing or malformed."""
    try:
        fields = json.loads(headers[RECORD_HEADER])
        time_ms = fields.get("time_ms")
        return BrokerRecord(
            broker=fields["broker"],
            topic=fields["topic"],
            partition=fields.get("partition"),
            offset=fields.get("offset"),
            id=fields.get("id"),
            time=None if time_ms is None else _EPOCH + timedelta(milliseconds=time_ms),
            key=_bytes(fields.get("key")),
            headers=[_header(entry, headers) for entry in fields["headers"]],
        )
    except LookupError, ValueError, TypeError, AttributeError, OverflowError:
        return None


def _header(entry: list[Any], headers: Mapping[str, str]) -> tuple[str, bytes | None]:
    name = entry[0]
    if len(entry) > 1:
        return name, _bytes(entry[1])

    # A name alone stands for the message's header.
    return name, headers[name].encode() if name in headers else None


def _bytes(encoded: str | None) -> bytes | None:
    return None if encoded is None else b64decode(encoded)
