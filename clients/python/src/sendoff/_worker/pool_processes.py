"""Keeps a worker from starting in a process that imports the application only to do a job for it.

`multiprocessing` starts a process by importing the parent's modules again, which repeats their calls of `start`.
Such a process may end at any time, and a pool's process cannot have children, so handlers must not run there.
"""

import functools
import multiprocessing
import sys
import threading
from collections.abc import Callable
from multiprocessing.process import BaseProcess
from traceback import walk_stack

# By module and function.
_POOL_LOOPS = {
    ("multiprocessing.pool", "worker"),
    ("concurrent.futures.process", "_process_worker"),
    ("joblib.externals.loky.process_executor", "_process_worker"),
    ("loky.process_executor", "_process_worker"),
}
_FORK_SERVER_MAIN = ("multiprocessing.forkserver", "main")
_FORK_SERVER_CHILD = ("multiprocessing.forkserver", "_serve_one")
# They start the processes that serve requests with `multiprocessing`.
_SERVERS = ("uvicorn", "hypercorn", "granian")


def is_pool_process() -> bool:
    # A thread pool has the same loop, but never on the main thread.
    if threading.current_thread() is not threading.main_thread():
        return False

    return not _POOL_LOOPS.isdisjoint(_callers())


def is_repeating_parents_imports() -> bool:
    """The new process does not know yet what it will run."""
    return getattr(multiprocessing.current_process(), "_inheriting", False) or _is_fork_server()


def _is_fork_server() -> bool:
    """It imports the modules of `set_forkserver_preload`. The processes that it forks inherit its stack."""
    callers = _callers()
    return _FORK_SERVER_MAIN in callers and _FORK_SERVER_CHILD not in callers


def _callers() -> set[tuple[str | None, str]]:
    """The module and the name of each function on this thread's stack."""
    return {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in walk_stack(sys._getframe())}


def call_if_server(start: Callable[[], None]) -> None:
    """Calls `start` after the imports, if this turns out to be a server's process."""
    run = BaseProcess.run

    @functools.wraps(run)
    def start_and_run(process: BaseProcess) -> None:
        module = getattr(getattr(process, "_target", None), "__module__", None) or ""
        if module.partition(".")[0] in _SERVERS:
            start()
        run(process)

    BaseProcess.run = start_and_run  # type: ignore[method-assign, assignment]
