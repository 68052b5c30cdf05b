"""Each operation is written once, as a coroutine.

With a synchronous driver it never suspends, so `run` can finish it without an event loop.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate

from .._errors import InvalidInput


async def resolve(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def is_asynchronous(connection: object) -> bool:
    is_asyncpg = hasattr(connection, "is_in_transaction")
    return is_asyncpg or inspect.iscoroutinefunction(getattr(connection, "commit", None))


def check_synchronous(connection: object) -> None:
    if is_asynchronous(connection):
        raise InvalidInput("the connection is asynchronous; use the functions of sendoff.aio and await them")


def run[T](operation: Coroutine[Any, Any, T]) -> T:
    """Finishes a coroutine that uses only synchronous connections."""
    try:
        operation.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    operation.close()
    raise InvalidInput("the call is asynchronous; use the functions of sendoff.aio and await them")


def blocking[**P, T](
    operation: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Makes the synchronous version of an operation."""

    @functools.wraps(operation)
    def call(connection: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        check_synchronous(connection)
        return run(operation(connection, *args, **kwargs))

    return call
