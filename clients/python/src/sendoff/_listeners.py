"""Observes and intercepts the events of a SQLAlchemy session."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

Fire = Callable[[list[Any]], None]


class _Event:
    def __init__(self, listeners: Any, fire: Fire) -> None:
        self._listeners, self._fire = listeners, fire

    def __call__(self, _: object) -> None:
        self._fire(list(self._listeners))

    def __getattr__(self, name: str) -> Any:
        """A flush may add listeners meanwhile."""
        return getattr(self._listeners, name)


@contextmanager
def intercepted(session: Any, event: str, fire: Fire = lambda _: None) -> Iterator[None]:
    """At the event, passes its listeners to `fire` instead of calling them."""
    listeners = getattr(session.dispatch, event).for_modify(session.dispatch)
    setattr(session.dispatch, event, _Event(listeners, fire))
    try:
        yield
    finally:
        setattr(session.dispatch, event, listeners)


@contextmanager
def connections_begun(session: Any) -> Iterator[list[Any]]:
    """Collects the connections on which the session begins a transaction or savepoint."""
    from sqlalchemy import event

    begun: list[Any] = []
    listener = (session, "after_begin", lambda _session, _transaction, connection: begun.append(connection))
    event.listen(*listener)
    try:
        yield begun
    finally:
        event.remove(*listener)
