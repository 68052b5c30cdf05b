"""Calls a handler, and makes sure that the call has run its work."""

import inspect
import os
import threading
import warnings
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from ._drivers import is_asynchronous, resolve
from ._errors import InvalidInput
from ._message import Message

Apply = Callable[[Any, Message], object]
AsyncApply = Callable[[Any, Message], Awaitable[object]]

_NO_GENERATOR = "the handler must not be a generator, because its body would never run"

# The settings of `warnings` belong to the whole process. A forked process needs its own lock, as it may inherit a held one.
_catching: dict[int, threading.RLock] = {}


def check_runs(apply: Apply) -> Apply:
    if inspect.isgeneratorfunction(apply) or inspect.isasyncgenfunction(apply):
        raise InvalidInput(_NO_GENERATOR)
    return apply


async def call(apply: Callable[..., object], connection: Any, *more: object, is_async: bool = False) -> None:
    def start() -> object:
        result = apply(connection, *more)
        # Any other result is dropped here, with the coroutines in it.
        return result if inspect.isawaitable(result) or _is_generator(result) else None

    cannot_await = (is_async or is_asynchronous(connection)) and not inspect.iscoroutinefunction(apply)
    result = await resolve(_refuse_unawaited(start) if cannot_await else start())
    while isinstance(result, Coroutine):
        result = await result
    # A decorator can hide a generator function.
    if _is_generator(result):
        raise InvalidInput(_NO_GENERATOR)


def _is_generator(value: object) -> bool:
    return inspect.isgenerator(value) or inspect.isasyncgen(value)


def _refuse_unawaited(start: Callable[[], object]) -> object:
    """A warning is Python's only sign of a dropped coroutine."""
    dropped: list[object] = []
    thread = threading.get_ident()

    def note(message: Any, *rest: Any, **options: Any) -> None:
        if threading.get_ident() == thread and "was never awaited" in str(message):
            dropped.append(message)
        else:
            show(message, *rest, **options)

    with _catching.setdefault(os.getpid(), threading.RLock()), warnings.catch_warnings():
        warnings.filterwarnings("always", "coroutine .* was never awaited")
        show, warnings.showwarning = warnings.showwarning, note
        result = start()
    if dropped:
        if isinstance(result, Coroutine):
            result.close()
        raise InvalidInput(f"{dropped[0]}; define the handler with `async def`, and await its calls")
    return result
