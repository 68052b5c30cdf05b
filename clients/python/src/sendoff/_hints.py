"""Tells this process's workers of a write to the outbox, so that they can wake their relays."""

from collections.abc import Callable

listeners: set[Callable[[], None]] = set()


def announce() -> None:
    for listener in tuple(listeners):
        listener()
