"""Stands in for connections of sqlite3 and psycopg2, which are written in C, so that `commit` can be replaced.

A stand-in forwards every attribute. The drivers' C functions bypass that, so it is also a real connection of their
class, on which no statement can run.
"""

import functools
import weakref
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from . import _sockets

_own = object.__getattribute__
# At most one for each handler that ran at once, by the settings that affect quoting.
_spare: defaultdict[object, list[Any]] = defaultdict(list)


class Bypassed(Exception):
    """The handler tried to run a statement on the stand-in itself, as through `sqlite3.Cursor(connection)`."""


class Block:
    """Commits at the end of a `with` block, or rolls back."""

    def __enter__(self) -> Any:
        return self

    def __exit__(self: Any, kind: object, *_: object) -> None:
        if kind is not None:
            self.rollback()
            return
        try:
            self.commit()
        except Exception:
            self.rollback()
            raise


class _StandIn(Block):
    def __getattribute__(self, name: str) -> Any:
        own = _own(self, "__dict__")
        if name in own or name in ("__dict__", "__class__", "__enter__", "__exit__") or "_target" not in own:
            return _own(self, name)
        if name == "cursor":
            _move_types(self)
        return getattr(own["_target"], name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, value)

    def __eq__(self, other: object) -> bool:
        return bool(self._target == other)

    def __hash__(self) -> int:
        return hash(self._target)

    def __call__(self, _: str) -> Any:
        """sqlite3's cursors prepare their statements so. One on an unknown table would not reach the authorizer."""
        return super().__call__("SELECT 1")  # type: ignore[misc]

    def __del__(self) -> None:
        """The finalizer of an application's subclass would close the target."""


@functools.cache
def _subclass(base: type) -> Any:
    return type(base.__name__, (_StandIn, base), {})


def _new(connection: Any, driver_class: Any, *arguments: Any, **options: Any) -> Any:
    made = driver_class.__new__(_subclass(connection.__class__))
    driver_class.__init__(made, *arguments, **options)
    return made


def _move_types(made: Any) -> None:
    """Passes on what psycopg2's `register_type` has stored."""
    if hasattr(made._target, "string_types"):
        made._target.string_types.update(types := _own(made, "string_types"))
        types.clear()


@contextmanager
def for_sqlite3(connection: Any) -> Iterator[Any]:
    import sqlite3

    is_bypassed = False

    def refuse(*_: object) -> int:
        nonlocal is_bypassed
        is_bypassed = True
        return sqlite3.SQLITE_DENY

    made = _new(connection, sqlite3.Connection, ":memory:", check_same_thread=False)
    sqlite3.Connection.set_authorizer(made, refuse)
    vars(made)["_target"] = connection
    try:
        yield made
    finally:
        sqlite3.Connection.close(made)
        if is_bypassed:
            raise Bypassed


@contextmanager
def for_psycopg2(connection: Any) -> Iterator[Any]:
    quoting = connection.encoding, connection.get_parameter_status("standard_conforming_strings")
    spare = _spare[connection.__class__, connection.dsn, quoting]
    try:
        made = spare.pop()
    except IndexError:
        made = None
        # The password may be a token that has expired, or the server may be full.
        with suppress(connection.OperationalError):
            made = _connect_psycopg2(connection)
    if made is None:
        # PostgreSQL still refuses a commit.
        yield connection
        return
    vars(made)["_target"] = connection
    try:
        yield made
    finally:
        _move_types(made)
        if _own(made, "closed"):
            raise Bypassed
        # An application that tracks connections would take the next target for this one.
        if not weakref.getweakrefcount(made):
            del vars(made)["_target"]
            spare.append(made)


def _connect_psycopg2(connection: Any) -> Any:
    """To quote, libpq must have seen the server's settings, but it need not stay connected."""
    from psycopg2 import extensions

    info = connection.info
    parameters = {"connect_timeout": 10, **info.dsn_parameters, "password": info.password or None}
    parameters["client_encoding"] = info.parameter_status("client_encoding")
    made = _new(connection, extensions.connection, extensions.make_dsn(**parameters))
    _sockets.shut_down(made.fileno())
    return made
