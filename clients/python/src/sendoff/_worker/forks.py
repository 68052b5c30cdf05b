"""Keeps what a worker has opened out of forked processes.

A program may fork from a process in which it has opened no connections itself. Handlers open some, and two processes
on one connection read each other's results.

A fork that is made in C skips Python's hooks. So each pool also compares the process id before it gives out a connection.
"""

import functools
import inspect
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from weakref import WeakSet

from .._log import log
from .instances import classes, instances

_SQLITE_SECONDS_MAX = 10

# No fork happens while this is held.
lock = threading.RLock()
# A forked process has no use for these.
pipes: set[Any] = set()

# The process that this module's state belongs to.
_pid = os.getpid()
# By process id, because a lock may be inherited in a locked state.
_adoption_locks: dict[int, threading.RLock] = {}
_adopting_pid: int | None = None
_has_worker = False
_guarded_classes: set[type] = set()
# psycopg's pools that were emptied, and open at their next use.
_reopening: WeakSet[Any] = WeakSet()
_sockets: dict[int, os.stat_result] = {}
_sqlite_threads: set[int] = set()
# Their finalizers would end the parent's sessions.
_inherited: list[object] = []


def prepare_for_worker() -> None:
    global _has_worker
    _notice_fork()
    _has_worker = True
    _guard_pools()


def keep_from_children(*descriptors: int) -> None:
    """Whatever pool has these sockets, a child finds them disconnected."""
    _sockets.update({descriptor: os.fstat(descriptor) for descriptor in descriptors})
    # The pool's package may have been imported only for this connection.
    _guard_pools()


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
    _notice_fork()
    lock.acquire()
    deadline = time.monotonic() + _SQLITE_SECONDS_MAX
    while _sqlite_threads and threading.get_ident() not in _sqlite_threads:
        if time.monotonic() > deadline:
            log.warning("the process forks during a handler, so the child cannot write to the SQLite database")
            _sqlite_threads.clear()
        time.sleep(0.01)


def _in_child() -> None:
    if pipes and (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
        log.warning("under gevent, running handlers continue in a forked process; start the worker after the fork")

    # At any later time, the numbers of these descriptors could have been reused.
    while pipes:
        pipes.pop().close()

    if (django := sys.modules.get("django.db")) and sys.modules["django.conf"].settings.configured:
        for connection in django.connections.all():
            # A handler has forked. Its `close_all()` could not close this one.
            if "close" in vars(connection):
                del django.connections[connection.alias]
    _notice_fork()


def _notice_fork() -> None:
    """At its first call in a forked process, this drops what belongs to the parent. Other threads wait for that."""
    global _pid, _adopting_pid
    pid = os.getpid()
    if pid == _pid:
        return

    with _adoption_locks.setdefault(pid, threading.RLock()):
        # Emptying a pool calls its guarded methods.
        if _adopting_pid == pid:
            return
        _adopting_pid = pid
        try:
            _drop_parents_state()
        finally:
            _pid = pid


def _drop_parents_state() -> None:
    global lock, _has_worker
    lock = threading.RLock()
    _sqlite_threads.clear()
    _disconnect_sockets()

    if _has_worker:
        _has_worker = False
        _guard_pools()
        _empty_pools()


def _guard_pools() -> None:
    for module, name, methods in _GUARDED_METHODS:
        kind = getattr(sys.modules.get(module), name, None)
        if kind is None or kind in _guarded_classes:
            continue

        _guarded_classes.add(kind)
        for method in methods:
            setattr(kind, method, _guarded(getattr(kind, method), takes_connection=method == "getconn"))


def _guarded(method: Callable[..., Any], takes_connection: bool) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(pool: Any, /, *arguments: Any, **options: Any) -> Any:
        _notice_fork()
        if takes_connection and _reopening and pool in _reopening:
            pool.open()
            _reopening.discard(pool)
        return method(pool, *arguments, **options)

    return call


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
        # The child is creating this one.
        if not vars(pool):
            continue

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
    if pool.closed:
        return
    kind, own = sys.modules["psycopg_pool"].ConnectionPool, vars(pool)
    options = {
        name: own.get(name, own.get(f"_{name}")) for name in list(inspect.signature(kind.__init__).parameters)[1:]
    }
    # A child that never uses the pool should open no connections.
    kind.__init__(pool, **options | {"open": False})
    _reopening.add(pool)


def _empty_psycopg2(pool: Any) -> None:
    vars(pool).update(_pool=[], _used={}, _rused={}, _lock=threading.Lock())


_POOLS: list[tuple[str, str, Callable[[Any], None]]] = [
    ("sqlalchemy.engine", "Engine", _empty_sqlalchemy),
    ("psycopg_pool", "ConnectionPool", _empty_psycopg),
    ("psycopg2.pool", "AbstractConnectionPool", _empty_psycopg2),
]

# Every way in which a child first opens, takes or closes a pool's connections.
_GUARDED_METHODS = [
    ("sqlalchemy.engine", "Engine", ["raw_connection", "dispose"]),
    ("psycopg_pool", "ConnectionPool", ["__init__", "open", "getconn", "check", "close"]),
    ("psycopg2.pool", "SimpleConnectionPool", ["__init__", "getconn", "closeall"]),
    ("psycopg2.pool", "ThreadedConnectionPool", ["__init__", "getconn", "closeall"]),
]

if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=lambda: lock.release(), after_in_child=_in_child)
