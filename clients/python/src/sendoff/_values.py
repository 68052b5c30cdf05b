"""Checks and converts arguments by the rules of the Rust message builder."""

import json
import re
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, SupportsInt
from uuid import UUID

from . import _pydantic
from ._errors import InvalidInput

Identifier = str | int | UUID

RESERVED_PREFIX = "$sendoff."
FALSE_WILDCARD = re.compile(r"[*>]|[#%]\Z|\A\+\Z")
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)

_LATEST = datetime(9999, 12, 30, 22, 0, 0, 999999, tzinfo=UTC)
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_HEADER_NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\s:]+")
_LINE_BREAK_OR_NUL = re.compile(r"[\0\r\n]")


def utf8(what: str, value: object) -> bytes:
    if not isinstance(value, str):
        raise InvalidInput(f"the {what} must be a str, not {type(value).__name__}")
    try:
        return value.encode()
    except UnicodeEncodeError:
        raise InvalidInput(f"the {what} has an unpaired surrogate") from None


def check_size(what: str, size: int, limit: int) -> None:
    if size > limit:
        raise InvalidInput(f"the {what} has {size} bytes, the limit is {limit}", "too_large")


def text(what: str, value: object, bytes_max: int) -> str:
    """Returns a plain `str`, also for a member of a string enum, which some drivers cannot bind."""
    if isinstance(value, UUID):
        value = str(value)
    elif isinstance(value, int) and not isinstance(value, bool):
        value = str(int(value))
    encoded = utf8(what, value)
    if b"\0" in encoded:
        raise InvalidInput(f"the {what} has a NUL")
    check_size(what, len(encoded), bytes_max)
    return encoded.decode()


def name(what: str, value: object, bytes_max: int = 255) -> str:
    checked = text(what, value, bytes_max)
    if not checked:
        raise InvalidInput(f"the {what} is empty")
    if _CONTROL.search(checked):
        raise InvalidInput(f"the {what} has a control character")
    return checked


def topic(what: str, value: object) -> str:
    checked = name(what, value)
    if checked.startswith(RESERVED_PREFIX):
        raise InvalidInput(f"topics that begin with {RESERVED_PREFIX} are reserved")
    return checked


def check_headers(headers: Mapping[str, str]) -> None:
    size = 0
    for header, value in headers.items():
        size += len(utf8("name of a header", header))
        if not _HEADER_NAME.fullmatch(header):
            raise InvalidInput(f"the header name {header!r} is empty or has whitespace, a colon or a control character")
        size += len(utf8(f"value of header {header!r}", value))
        if _LINE_BREAK_OR_NUL.search(value):
            raise InvalidInput(f"the value of header {header!r} has a NUL, a carriage return or a line feed")
    check_size("set of headers", size, 64 << 10)


def duration(what: str, value: object) -> timedelta:
    if not isinstance(value, timedelta):
        raise InvalidInput(f"the {what} must be a timedelta, not {type(value).__name__}")
    return value


def flag(what: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise InvalidInput(f"{what} must be a bool, not {type(value).__name__}")
    return value


def instant(microseconds: SupportsInt) -> datetime:
    """Converts a stored time. MySQL returns some of them as decimals."""
    return EPOCH + int(microseconds) * MICROSECOND


def optional_instant(microseconds: SupportsInt | None) -> datetime | None:
    return None if microseconds is None else instant(microseconds)


def count(what: str, value: object, most: int) -> int:
    if type(value) is not int or not 1 <= value <= most:
        raise InvalidInput(f"{what} must be a whole number from 1 to {most}")
    return value


def due_time(due_at: datetime | None, delay: timedelta | None) -> datetime | None:
    """Returns the due time in UTC."""
    if due_at is not None and delay is not None:
        raise InvalidInput("give due_at or delay, not both")
    try:
        if delay is not None:
            due_at = datetime.now(UTC) + duration("delay", delay)
        if due_at is None:
            return None
        if not isinstance(due_at, datetime) or due_at.utcoffset() is None:
            raise InvalidInput("due_at must be a datetime with a time zone")
        if due_at <= _LATEST:
            return due_at.astimezone(UTC)
    except OverflowError:
        pass
    raise InvalidInput("the due time must be between 0001-01-01 and 9999-12-30")


def _json_default(value: Any) -> object:
    if isinstance(value, Enum):
        return value.value
    if _pydantic.is_pydantic(type(value)):
        return _pydantic.dump(value)
    if is_dataclass(type(value)) and not isinstance(value, BaseException):
        return {field.name: _with_plain_keys(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, UUID | Decimal):
        return str(value)
    raise TypeError(f"it contains a value of type {type(value).__name__}")


def _with_plain_keys(value: object) -> object:
    """The json module does not pass keys to `default`."""
    if isinstance(value, list | tuple):
        return [_with_plain_keys(item) for item in value]
    if not isinstance(value, dict):
        return value

    converted = Enum | date | time | UUID | Decimal
    keys = [_json_default(key) if isinstance(key, converted) else key for key in value]
    return dict(zip(keys, map(_with_plain_keys, value.values()), strict=True))


def to_json(what: str, value: object) -> str:
    try:
        encoded = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_json_default)
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidInput(f"cannot encode the {what} as JSON: {error}") from None
    utf8(what, encoded)
    return encoded


def pattern(value: object) -> str:
    checked = topic("topic pattern", value)
    if ">" in checked.split(".")[:-1]:
        raise InvalidInput(f"in the topic pattern {checked!r}, only the last token may be >")

    for token in checked.split("."):
        if token not in ("*", ">") and FALSE_WILDCARD.search(token):
            raise InvalidInput(f"in {checked!r}, {token!r} is not a wildcard; write * for one token, or > for the rest")
    return checked
