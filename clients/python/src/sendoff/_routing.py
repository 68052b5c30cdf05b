"""Finds where a SQLAlchemy session writes. Its `get_bind` may send reads to another engine."""

import functools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ._errors import InvalidInput


def writing_bind(session: Any) -> Any:
    from sqlalchemy.exc import UnboundExecutionError

    try:
        # Routers recognize a write by one of these two signs.
        with as_if_flushing(session):
            return session.get_bind(clause=_sample_write())
    except AttributeError, LookupError, TypeError:
        # This router expects each write to have one of the application's models.
        return session.get_bind()
    except UnboundExecutionError:
        binds = session_binds(session)

    if len(binds) != 1:
        raise InvalidInput(
            "the session is not bound to exactly one database; "
            'pass session.connection(bind_arguments={"mapper": YourModel})'
        )
    return binds.pop()


@contextmanager
def as_if_flushing(session: Any) -> Iterator[None]:
    was_flushing = session._flushing
    session._flushing = True
    try:
        yield
    finally:
        session._flushing = was_flushing


def session_binds(session: Any) -> set[Any]:
    # The attribute is private before SQLAlchemy 2.1.
    return set((getattr(session, "binds", None) or getattr(session, "_Session__binds", {})).values())


@functools.cache
def _sample_write() -> Any:
    from sqlalchemy import MetaData, Table

    return Table("sendoff_outbox", MetaData()).insert()
