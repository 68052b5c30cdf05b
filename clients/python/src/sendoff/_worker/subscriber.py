"""A handler, its topics and its limits."""

import re
from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import TypedDict

from .. import _values
from .._drivers import Isolation
from .._errors import InvalidInput
from .._once import Consumer
from .._topics import compile_patterns
from .limit import Limit, limit_fields
from .parameters import Parameters
from .tick import Timing

Handler = Callable[..., object]

TRANSACTION_MAX = timedelta(minutes=30)
_DAY = timedelta(days=1)
_MILLISECOND = timedelta(milliseconds=1)


class Options(TypedDict, total=False):
    transaction: bool
    isolation: Isolation | None
    concurrency: int | None
    timeout: timedelta
    batch_max: int
    attempts_max: int | None
    backoff_first: timedelta | None
    backoff_max: timedelta | None
    on_give_up: Handler | None
    continue_after_give_up: bool
    discard_after: timedelta | None
    latest: bool
    wait: timedelta | None
    broker: str | None
    limit: Limit | None
    group_by: str | None
    group_limit: Limit | None


class ScheduleOptions(Options, total=False):
    period_max: timedelta | None


class Subscriber(Consumer):
    def __init__(
        self,
        name: str,
        topics: str | Iterable[str],
        handler: Handler,
        options: Options,
        adopt: Callable[[Handler], Handler],
        schedule: Timing | None = None,
    ) -> None:
        self.handler = adopt(handler)
        super().__init__(name, self.handler)
        if not re.fullmatch(r"[A-Za-z0-9_-]{1,64}", self.name):
            raise InvalidInput("a subscriber's name must be 1 to 64 ASCII letters, digits, - and _")
        listed = [topics] if isinstance(topics, str) else topics
        patterns = [_values.pattern(pattern) for pattern in listed]
        if not patterns and schedule is None:
            raise InvalidInput("a subscriber needs a topic pattern")
        self._topics = compile_patterns(patterns)
        fields = _fields(options)
        self.registration = {"name": self.name, "topics": patterns, **fields, **_relay_fields(options, schedule)}
        self.schedule = schedule
        self.transaction = options.get("transaction", True)
        self.timeout = fields["timeout_ms"] / 1000
        self.attempts_max = fields.get("attempts_max")
        self.isolation = options.get("isolation")
        self.parameters = Parameters(name, handler, self.transaction)
        inherited = Options(isolation=self.isolation)
        on_give_up = options.get("on_give_up")
        self.giving_up = Subscriber(name, patterns, on_give_up, inherited, adopt, schedule) if on_give_up else None

    def matches(self, topic: str) -> bool:
        return self._topics.fullmatch(topic) is not None


def _fields(options: Options) -> dict[str, int]:
    """Checks the options, and returns them as the line `start` has them."""
    if unknown := options.keys() - ScheduleOptions.__annotations__.keys():
        expected = ", ".join(ScheduleOptions.__annotations__)
        raise TypeError(
            f"subscribe has no option {min(unknown)}; expected {expected}, or for a schedule cron, zone or every"
        )
    if not isinstance(transaction := options.get("transaction", True), bool):
        raise InvalidInput("transaction must be True or False")
    if not isinstance(options.get("isolation"), Isolation | None):
        raise InvalidInput("isolation must be a member of sendoff.Isolation")
    if not isinstance(options.get("group_by"), str | None):
        raise InvalidInput("group_by must be the name of a header")
    fields: dict[str, int] = {"timeout_ms": 60_000} | ({} if transaction else {"transaction": False})
    for name, most in {"concurrency": 1000, "batch_max": 100, "attempts_max": 2**31 - 1}.items():
        if (value := options.get(name)) is not None:
            fields[name] = _values.count(name, value, most)
    for name in ("timeout", "backoff_first", "backoff_max"):
        longest, words = (TRANSACTION_MAX, "30 minutes") if transaction and name == "timeout" else (_DAY, "a day")
        if name in options and (options.get(name) is not None or name == "timeout"):
            if not _MILLISECOND <= (duration := _values.duration(name, options.get(name))) <= longest:
                raise InvalidInput(f"the {name} must be 1 ms to {words}")
            fields[f"{name}_ms"] = duration // _MILLISECOND
    if fields.get("batch_max", 1) > 1 and not transaction:
        raise InvalidInput("batch_max needs a transaction")
    if fields.get("backoff_first_ms", 0) > fields.get("backoff_max_ms", _DAY // _MILLISECOND):
        raise InvalidInput("backoff_first must not exceed backoff_max")
    if options.get("on_give_up") is not None:
        if not callable(options["on_give_up"]):
            raise InvalidInput("on_give_up must be a function")
        fields["give_up"] = True
    return fields


def _relay_fields(options: Options, schedule: Timing | None) -> dict[str, object]:
    """Returns the options in use whose values the relay checks."""
    fields = {
        "schedule": schedule,
        "broker": options.get("broker"),
        "latest": options.get("latest"),
        "wait_ms": _milliseconds(options, "wait"),
        "continue_after_give_up": options.get("continue_after_give_up"),
        "period_max_ms": _milliseconds(options, "period_max"),
        "discard_after_ms": _milliseconds(options, "discard_after"),
        "limit": limit_fields("limit", options.get("limit")),
        "group_by": options.get("group_by"),
        "group_limit": limit_fields("group_limit", options.get("group_limit")),
    }
    return {name: value for name, value in fields.items() if value is not None and value is not False}


def _milliseconds(options: Options, name: str) -> int | None:
    value = options.get(name)
    return None if value is None else _values.duration(name, value) // _MILLISECOND
