"""A schedule's times, and the tick that its handler gets."""

import json
from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo

from .. import _values
from .._errors import InvalidInput
from .._message import Message
from . import binary

Timing = Mapping[str, object]


@dataclass(frozen=True)
class Tick:
    """`at` is when the tick was due, and `since` is the previous tick's `at`. Both are in UTC."""

    at: datetime
    since: datetime


def timing(cron: str | None, zone: str | tzinfo | None, every: timedelta | None) -> Timing:
    """Returns the field `schedule` of the line `start`. The binary checks it."""
    fields = {
        "cron": cron,
        "zone": None if zone is None else str(zone),
        "every_ms": None if every is None else _values.duration("option every", every) // timedelta(milliseconds=1),
    }
    return {name: value for name, value in fields.items() if value is not None}


def decode_tick(message: Message) -> Tick:
    body = message.json()
    return Tick(*(datetime.fromisoformat(body[name]) for name in ("at", "since")))


def make_tick(program: str, name: str, schedule: Timing, at: datetime, since: datetime | None) -> Message:
    """Asks the binary, so that a test checks the schedule and gets the same message as a worker."""
    request = {"name": name, "schedule": schedule, "at": _instant("at", at)}
    if since is not None:
        request["since"] = _instant("since", since)
    line = binary.run_worker(program, ["--print-tick", json.dumps(request)], "make the tick")["tick"]
    return Message(line["id"], line["source"], line["topic"], line["key"], line["headers"], b64decode(line["body"]))


def _instant(what: str, value: object) -> str:
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise InvalidInput(f"{what} must be a datetime with a time zone")
    return value.astimezone(UTC).isoformat(timespec="milliseconds")
