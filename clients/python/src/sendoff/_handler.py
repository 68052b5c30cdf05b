"""Wraps a function so that it applies each webhook delivery once."""

import inspect
import logging
from collections.abc import Callable, Coroutine
from typing import Any

from ._calls import Apply, AsyncApply
from ._drivers import run
from ._errors import InvalidDelivery, InvalidInput, Reject
from ._once import Attempt, Consumer, Enter, entering, entering_async
from ._webhook import RequestHeaders, Secrets, parse_secrets, verify

Handler = Callable[[RequestHeaders, bytes], int]
AsyncHandler = Callable[[RequestHeaders, bytes], Coroutine[Any, Any, int]]
# The status, and the reason for a 422.
Response = tuple[int, str]

_log = logging.getLogger("sendoff")


def handler(consumer: str, connect: Callable[[], Any], *, secrets: Secrets | None = None) -> Callable[[Apply], Handler]:
    """Turns `apply(connection, message)` into a function from a request's headers and raw body to an HTTP status.

    For each delivery it runs `with connect() as connection`, admits the message, calls `apply` unless the message is a
    duplicate, and commits. An exception rolls back. `Reject` then gives 422, and any other propagates. A commit in `apply`
    only sets a savepoint.
    """

    def wrap(apply: Apply) -> Handler:
        respond = responder(consumer, connect, apply, secrets)
        return lambda headers, body: respond(headers, body)[0]

    return wrap


def async_handler(
    consumer: str, connect: Callable[[], Any], *, secrets: Secrets | None = None
) -> Callable[[AsyncApply], AsyncHandler]:
    """The asynchronous version of `sendoff.handler`. `connect` may be `pool.acquire` or an `async_sessionmaker`."""

    def wrap(apply: AsyncApply) -> AsyncHandler:
        respond = _wrap(Consumer(consumer, apply), entering_async(connect), secrets)

        async def handle(headers: RequestHeaders, body: bytes) -> int:
            return (await respond(headers, body))[0]

        return handle

    return wrap


def responder(
    consumer: str, connect: Callable[[], Any], apply: Apply, secrets: Secrets | None
) -> Callable[[RequestHeaders, bytes], Response]:
    if inspect.iscoroutinefunction(apply):
        raise InvalidInput("the function is asynchronous; use sendoff.aio.handler")
    respond = _wrap(Consumer(consumer, apply), entering(connect, "sendoff.aio.handler"), secrets)
    return lambda headers, body: run(respond(headers, body))


def _wrap(
    consumer: Consumer, enter: Enter, secrets: Secrets | None
) -> Callable[[RequestHeaders, bytes], Coroutine[Any, Any, Response]]:
    if secrets is not None:
        parse_secrets(secrets)
    name = consumer.name

    async def respond(headers: RequestHeaders, body: bytes) -> Response:
        try:
            message = verify(headers, body, secrets=secrets)
        except InvalidDelivery as error:
            _log.warning("consumer %s refused a request: %s", name, error)
            return 401 if error.code == "signature" else 400, ""
        try:
            await consumer.apply_once(enter, [message], Attempt())
        except Reject as error:
            _log.warning("consumer %s rejected message %r from %r: %s", name, message.id, message.source, error)
            return 422, str(error)
        return 204, ""

    return respond
