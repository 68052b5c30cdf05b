"""Decides whether a handler gets the `Context` as its third argument."""

import inspect
from annotationlib import Format
from collections.abc import Awaitable, Callable

from .._errors import InvalidInput


class Parameters:
    """A decorator may supply the third argument itself, which no signature shows.

    So the decision for a decorated handler is a guess. If the guess is wrong, the first call corrects it.
    """

    def __init__(self, subscriber: str, handler: Callable[..., object], has_transaction: bool) -> None:
        self._takes_context = False
        # How Python's error begins if the decorated function gets too few or too many arguments.
        self._mismatch: str | None = None
        try:
            inner = _signature(handler)
        except TypeError, ValueError:
            return
        function = getattr(handler, "func", handler)
        third = _required_third(inner)
        if not hasattr(function, "__wrapped__"):
            self._takes_context = third is not None
            if not _accepts(inner, 3 if third else 2):
                raise InvalidInput(
                    f"a handler of subscriber {subscriber} must take (connection, message), and optionally the context"
                )
            return
        outer = _own_signature(handler)
        if _required_third(outer):
            self._takes_context = True
        elif third and _accepts(outer, 3):
            is_named = third.name.strip("_") in ("context", "ctx") or "Context" in str(third.annotation)
            self._takes_context = is_named or not has_transaction
            self._mismatch = f"{getattr(inspect.unwrap(function), '__qualname__', '')}() "

    async def call(self, run: Callable[..., Awaitable[None]], context: object) -> None:
        takes_context = self._takes_context
        try:
            return await (run(context) if takes_context else run())
        except TypeError as error:
            if not (self._mismatch and str(error).startswith(self._mismatch)):
                raise
        # The function has not begun, so only its decorators run twice.
        self._takes_context = not takes_context
        await (run() if takes_context else run(context))


def _signature(handler: Callable[..., object], follow_wrapped: bool = True) -> inspect.Signature:
    """An annotation may name a type that is imported only for type checkers."""
    return inspect.signature(handler, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)


def _own_signature(handler: Callable[..., object]) -> inspect.Signature:
    try:
        return _signature(handler, follow_wrapped=False)
    except TypeError, ValueError:
        # The decorator is written in C.
        return inspect.signature(lambda *_: None)


def _required_third(signature: inspect.Signature) -> inspect.Parameter | None:
    for third in list(signature.parameters.values())[2:3]:
        if third.kind <= third.POSITIONAL_OR_KEYWORD and third.default is third.empty:
            return third
    return None


def _accepts(signature: inspect.Signature, count: int) -> bool:
    try:
        signature.bind(*range(count))
    except TypeError:
        return False
    return True
