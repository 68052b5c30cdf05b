"""A handler, its topics and its limits."""

import re
from collections.abc import Iterable
from datetime import timedelta

from .. import _values
from .._calls import Apply
from .._errors import InvalidInput
from .._once import Consumer

_WILDCARDS = {"*": r"[^.]*", ">": r".*"}


class Subscriber(Consumer):
    def __init__(
        self,
        name: str,
        topics: str | Iterable[str],
        apply: Apply,
        attempts_max: int | None,
        timeout: timedelta,
        batch_max: int,
    ) -> None:
        super().__init__(name, apply)
        if not re.fullmatch(r"[A-Za-z0-9_-]{1,64}", self.name):
            raise InvalidInput("a subscriber's name must be 1 to 64 ASCII letters, digits, - and _")
        if not timedelta(milliseconds=1) <= _values.duration("timeout", timeout) <= timedelta(minutes=30):
            raise InvalidInput("the timeout must be 1 ms to 30 minutes")
        listed = [topics] if isinstance(topics, str) else topics
        patterns = [_values.topic("topic pattern", pattern) for pattern in listed]
        if not patterns:
            raise InvalidInput("a subscriber needs a topic pattern")
        self._topics = re.compile("|".join(map(_expression, patterns)))
        self.timeout = timeout.total_seconds()
        self.registration = {
            "name": self.name,
            "topics": patterns,
            "timeout_ms": timeout // timedelta(milliseconds=1),
            "batch_max": _values.count("batch_max", batch_max, 100),
        }
        if attempts_max is not None:
            self.registration["attempts_max"] = _values.count("attempts_max", attempts_max, 2**31 - 1)

    def matches(self, topic: str) -> bool:
        return self._topics.fullmatch(topic) is not None


def _expression(pattern: str) -> str:
    tokens = pattern.split(".")
    if ">" in tokens[:-1]:
        raise InvalidInput(f"in the topic pattern {pattern!r}, only the last token may be >")
    return r"\.".join(_WILDCARDS.get(token) or re.escape(token) for token in tokens)
