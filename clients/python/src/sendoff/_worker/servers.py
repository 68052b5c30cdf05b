"""Adapts a worker's start to the application server that is loading it.

Unless `lazy-apps` is set, uWSGI loads the application in its master. The master forks without Python's hooks, even
while another thread has the interpreter's lock, and it reloads and exits without exit hooks. So a worker must not run
there. It starts in each forked process instead.
"""

import functools
import signal
import sys
import threading
from collections.abc import Callable
from traceback import walk_stack
from types import ModuleType
from typing import Any

from .._log import log

Hook = Callable[[], None]
# Runs our part of a uWSGI hook, and the application's part, which it is given.
Around = Callable[[Hook], None]

# The values that uWSGI reads as false.
_OFF = (False, b"false", b"off", b"no", b"0")

_deferred_starts: dict[object, Hook] = {}
_uwsgi_hooks: dict[str, Around] = {}


def must_defer_start() -> bool:
    return _is_uwsgi_master() and _precedes_hooks()


def defer_start(worker: object, start: Hook) -> None:
    """Has each of uWSGI's worker processes call `start`, on a thread of its own."""
    _deferred_starts[worker] = start
    join_uwsgi_hook("post_fork_hook", _start_after)


def cancel_start(worker: object) -> None:
    _deferred_starts.pop(worker, None)


def is_first_uwsgi_process() -> bool:
    return bool(_uwsgi().worker_id() == 1)


def join_uwsgi_hook(name: str, around: Around) -> None:
    """Does nothing under other servers."""
    uwsgi = _uwsgi()
    if uwsgi is None or name in _uwsgi_hooks:
        return

    _uwsgi_hooks[name] = around
    uwsgi.__class__ = _SharedHooks
    setattr(uwsgi, name, getattr(uwsgi, name, None))


def warn_of_unsafe_settings() -> None:
    """The texts name Sendoff, because Python prints no logger's name unless logging is configured."""
    if _is_gunicorn_preloading():
        _warn_once(
            "Sendoff's worker is starting in gunicorn's master, whose forks inherit the clients and locks of handlers; "
            "remove --preload (preload_app), or call start() in the hook post_worker_init"
        )

    uwsgi = _uwsgi()
    if uwsgi is None:
        return
    if any(uwsgi.opt.get(name, False) not in _OFF for name in ("idle", "cheap")):
        _warn_once(
            "Sendoff's worker handles nothing while uWSGI's options idle and cheap leave only its master running; "
            "replace them with cheaper, or run the worker in a process of its own"
        )
    if uwsgi.opt.get("skip-atexit", False) not in _OFF:
        _warn_once(
            "Sendoff's worker cannot finish its handlers when uWSGI ends a process, so each end counts as a crash; "
            "replace skip-atexit with skip-atexit-teardown"
        )


def warn_if_in_uwsgi_master() -> None:
    """For a start that is not deferred."""
    if _is_uwsgi_master():
        _warn_once("Sendoff's worker is starting in uWSGI's master, whose forks can then hang; set lazy-apps")


class _SharedHooks(ModuleType):
    """uWSGI keeps one function for each hook. The application may set it later, as importing `uwsgidecorators` does."""

    def __setattr__(self, name: str, value: Any) -> None:
        if around := _uwsgi_hooks.get(name):
            value = functools.partial(around, value or (lambda: None))
        super().__setattr__(name, value)


def _start_after(applications_hook: Hook) -> None:
    try:
        applications_hook()
    finally:
        # uWSGI also calls the hook in mules and spoolers, which are not numbered as workers.
        if _deferred_starts and _uwsgi().worker_id():
            starts = list(_deferred_starts.values())
            _deferred_starts.clear()
            # Until this hook returns, the process has the master's signal handlers and would miss a request to stop.
            threading.Thread(target=_start_all, args=[starts], name="sendoff-start", daemon=True).start()


def _start_all(starts: list[Hook]) -> None:
    for start in starts:
        try:
            start()
        except Exception as error:  # noqa: BLE001
            log.error("Sendoff's worker did not start in this uWSGI process: %s", error)


def _uwsgi() -> Any:
    """The server puts its module there before it loads the application."""
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "worker_id") else None


def _is_uwsgi_master() -> bool:
    """Without `master`, this holds for the first process until it has forked the others."""
    uwsgi = _uwsgi()
    if uwsgi is None:
        return False

    is_spooler = hasattr(uwsgi, "i_am_the_spooler") and uwsgi.i_am_the_spooler()
    return not (uwsgi.worker_id() or uwsgi.mule_id() or is_spooler)


def _precedes_hooks() -> bool:
    """uWSGI calls no hooks in a mounted application's own interpreter, and it waits for no other thread.

    Only the main interpreter's main thread may set a signal's handler, so this tries that.
    """
    try:
        signal.signal(signal.SIGURG, signal.getsignal(signal.SIGURG) or signal.SIG_DFL)
    except ValueError:
        return False
    return True


def _is_gunicorn_preloading() -> bool:
    """gunicorn has no flag for that, so this reads the stack."""
    if "gunicorn.arbiter" not in sys.modules:
        return False

    stack = walk_stack(sys._getframe())
    callers = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in stack}
    return ("gunicorn.arbiter", "setup") in callers


@functools.cache
def _warn_once(text: str) -> None:
    log.warning(text)
