"""Observes and intercepts the events of a SQLAlchemy session."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakKeyDictionary

Fire = Callable[[list[Any]], None]


class _Event:
    def __init__(self, listeners: Any, fire: Fire) -> None:
        self._listeners, self._fire = listeners, fire

    def __call__(self, *_: object) -> None:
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


def call_before_commit(session: Any) -> None:
    """Hides the handler's savepoint meanwhile, because many listeners skip the commit of a savepoint."""
    nested = session._nested_transaction
    session._nested_transaction = None
    # This is behind `session.transaction` in SQLAlchemy 1.4.
    session._legacy_transaction = lambda: session.get_nested_transaction() or session.get_transaction()
    try:
        session.dispatch.before_commit(session)
    finally:
        vars(session).pop("_legacy_transaction", None)
        session._nested_transaction = session._nested_transaction or nested


class CommittedObjects:
    """Keeps what `after_commit` listeners would have seen at a deferred commit. They cannot load anything."""

    def __init__(self) -> None:
        self._values: WeakKeyDictionary[Any, dict[str, object]] = WeakKeyDictionary()
        self._kept_alive: dict[object, object] = {}

    def remember(self, session: Any) -> None:
        for state in session.identity_map.all_states():
            mapped = {name: value for name, value in state.dict.items() if name in state.manager}
            self._values.setdefault(state, {}).update(mapped)

            # A listener may search the session for attributes such as a list of domain events.
            if session.dispatch.after_commit and state.dict.keys() - {*mapped, "_sa_instance_state"}:
                self._kept_alive[state] = state.obj()

    def restore(self) -> None:
        for state, values in list(self._values.items()):
            state.dict.update(values | state.dict)
