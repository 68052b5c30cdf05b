"""Keeps what a worker has opened out of forked processes.

A server such as gunicorn with --preload forks from a process that normally has no connections. Handlers open some, and
two processes on one connection read each other's results.
"""

import inspect
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from .._log import log
from .instances import classes, instances

_SQLITE_SECONDS_MAX = 10

# No fork happens while this is held.
lock = threading.RLock()
# The relay would not see its input close while a forked process has it open.
pipes: set[Any] = set()
has_worker = False

_sockets: dict[int, os.stat_result] = {}
_sqlite_threads: set[int] = set()
# Their finalizers would end the parent's sessions.
_inherited: list[object] = []


def keep_from_children(*descriptors: int) -> None:
    """Whatever pool has these sockets, a child finds them disconnected."""
    _sockets.update({descriptor: os.fstat(descriptor) for descriptor in descriptors})


@contextmanager
def delayed() -> Iterator[None]:
    """SQLite also keeps its locks in memory, so a child that is forked during a transaction can never write."""
    with lock:
        _sqlite_threads.add(thread := threading.get_ident())
    try:
        yield
    finally:
        _sqlite_threads.discard(thread)


def _before() -> None:
    lock.acquire()
    deadline = time.monotonic() + _SQLITE_SECONDS_MAX
    while _sqlite_threads and threading.get_ident() not in _sqlite_threads:
        if time.monotonic() > deadline:
            log.warning("the process forks during a handler, so the child cannot write to the SQLite database")
            _sqlite_threads.clear()
        time.sleep(0.01)


def _in_child() -> None:
    global lock, has_worker
    lock = threading.RLock()
    _sqlite_threads.clear()
    while pipes:
        pipes.pop().close()
    _disconnect_sockets()
    if (django := sys.modules.get("django.db")) and sys.modules["django.conf"].settings.configured:
        for connection in django.connections.all():
            # A handler has forked. Its `close_all()` could not close this one.
            if "close" in vars(connection):
                del django.connections[connection.alias]
    if has_worker:
        has_worker = False
        if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
            log.warning("under gevent, running handlers continue in a forked process; start the worker after the fork")
        _empty_pools()


def _disconnect_sockets() -> None:
    while _sockets:
        descriptor, status = _sockets.popitem()
        with suppress(OSError):
            if os.path.samestat(status, os.fstat(descriptor)):
                # A closed descriptor's number would be reused.
                dead, peer = socket.socketpair()
                with dead, peer:
                    os.dup2(dead.fileno(), descriptor, inheritable=False)


def _empty_pools() -> None:
    kinds = {kind: empty for module, name, empty in _POOLS for kind in classes(module, name)}
    for pool in instances(kinds):
        _inherited.append(dict(vars(pool)))
        try:
            kinds[type(pool)](pool)
        except Exception as error:  # noqa: BLE001
            log.error("cannot empty a %s after a fork: %s", type(pool).__name__, type(error).__name__)


def _empty_sqlalchemy(engine: Any) -> None:
    # The other pools hold nothing, or a database in memory.
    if isinstance(engine.pool, sys.modules["sqlalchemy.pool"].QueuePool):
        engine.dispose(close=False)


def _empty_psycopg(pool: Any) -> None:
    """Django uses it too. Its threads are gone and it cannot be reopened, so it is initialized again."""

    def open_and_get(*arguments: Any, **options: Any) -> Any:
        pool.open()
        return type(pool).getconn(pool, *arguments, **options)

    if pool.closed:
        return
    kind, own = sys.modules["psycopg_pool"].ConnectionPool, vars(pool)
    options = {
        name: own.get(name, own.get(f"_{name}")) for name in list(inspect.signature(kind.__init__).parameters)[1:]
    }
    # A child that never uses the pool should open no connections.
    kind.__init__(pool, **options | {"open": False})
    pool.getconn = open_and_get


def _empty_psycopg2(pool: Any) -> None:
    vars(pool).update(_pool=[], _used={}, _rused={}, _lock=threading.Lock())


_POOLS: list[tuple[str, str, Callable[[Any], None]]] = [
    ("sqlalchemy.engine", "Engine", _empty_sqlalchemy),
    ("psycopg_pool", "ConnectionPool", _empty_psycopg),
    ("psycopg2.pool", "AbstractConnectionPool", _empty_psycopg2),
]

if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=lambda: lock.release(), after_in_child=_in_child)
