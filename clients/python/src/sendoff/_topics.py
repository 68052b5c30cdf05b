"""Matches topics against patterns, as the relay does."""

import re
from collections.abc import Iterable


def compile_patterns(patterns: Iterable[str]) -> re.Pattern[str]:
    """Returns an expression whose `fullmatch` accepts the topics of any of the patterns."""
    return re.compile("|".join(map(_expression, patterns)))


def _expression(pattern: str) -> str:
    tokens = pattern.split(".")
    parts = [r"[^.]*" if token == "*" else re.escape(token) for token in tokens]
    if tokens[-1] == ">":
        parts[-1] = r".*"
    return r"\.".join(parts)
