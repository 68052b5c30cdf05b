"""Adapts a worker's start to the application server that is loading it.

uWSGI without `lazy-apps`, and gunicorn with `--preload`, load the application in their master. A worker must not run
there, because each fork would inherit its handlers' clients and locks. uWSGI's master also forks without Python's hooks,
and exits without exit hooks. So the worker starts in each forked process instead.
"""

import functools
import os
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from traceback import walk_stack
from types import ModuleType
from typing import IO, Any, NamedTuple

from .._log import log

Hook = Callable[[], None]
# Runs our part of a uWSGI hook, and the application's part, which it is given.
Around = Callable[[Hook], None]

# The values that uWSGI reads as false.
_OFF = (False, b"false", b"off", b"no", b"0")
_LOCK_POLL_SECONDS = 0.5


class DeferredStart(NamedTuple):
    start: Hook
    # Whether only one process can run the worker.
    is_exclusive: bool


_deferred_starts: dict[object, DeferredStart] = {}
_uwsgi_hooks: dict[str, Around] = {}


def must_defer_start() -> bool:
    return _is_gunicorn_preloading() or (_is_uwsgi_master() and _precedes_hooks())


def defer_start(worker: object, deferred: DeferredStart) -> None:
    """Has each of the server's processes start the worker, after the application's own hook."""
    _deferred_starts[worker] = deferred
    if _uwsgi():
        join_uwsgi_hook("post_fork_hook", _start_in_uwsgi)
    else:
        _join_gunicorn_hook()


def cancel_start(worker: object) -> None:
    _deferred_starts.pop(worker, None)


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


def _start_in_uwsgi(applications_hook: Hook) -> None:
    try:
        applications_hook()
    finally:
        # uWSGI also calls the hook in mules and spoolers, which are not numbered as workers.
        if number := _uwsgi().worker_id():
            starts = [one.start for one in _deferred_starts.values() if number == 1 or not one.is_exclusive]
            _deferred_starts.clear()
            # Until this hook returns, the process has the master's signal handlers and would miss a request to stop.
            _in_background(lambda: _start_all(starts))


@functools.cache
def _join_gunicorn_hook() -> None:
    """Each process adds to its own `post_worker_init`, because the master replaces its configuration at a reload."""
    process_class = sys.modules["gunicorn.workers.base"].Worker
    init_process = process_class.init_process
    # It stays open for every process that the master forks.
    lock_file = tempfile.TemporaryFile()  # noqa: SIM115

    @functools.wraps(init_process)
    def init_with_hook(process: Any) -> None:
        applications_hook = process.cfg.post_worker_init

        def post_worker_init(process: Any) -> None:
            applications_hook(process)
            _start_in_gunicorn(lock_file)

        process.cfg.set("post_worker_init", post_worker_init)
        init_process(process)

    process_class.init_process = init_with_hook


def _start_in_gunicorn(lock_file: IO[bytes]) -> None:
    _start_all([one.start for one in _deferred_starts.values() if not one.is_exclusive])

    if any(one.is_exclusive for one in _deferred_starts.values()):
        _in_background(lambda: _start_exclusive(lock_file))


def _start_exclusive(lock_file: IO[bytes]) -> None:
    """gunicorn does not number its processes. So one keeps a lock until it ends, and then another takes over."""
    while True:
        try:
            # Under gevent, waiting for the lock would block the whole process.
            os.lockf(lock_file.fileno(), os.F_TLOCK, 0)
            break
        except BlockingIOError, PermissionError:
            time.sleep(_LOCK_POLL_SECONDS)

    _start_all([one.start for one in _deferred_starts.values() if one.is_exclusive])


def _in_background(work: Hook) -> None:
    threading.Thread(target=work, name="sendoff-start", daemon=True).start()


def _start_all(starts: list[Hook]) -> None:
    for start in starts:
        try:
            start()
        except Exception as error:  # noqa: BLE001
            log.error("Sendoff's worker did not start in this process of the server: %s", error)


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
