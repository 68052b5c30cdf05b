"""OpenTelemetry spans for sends and attempts. An application that has not imported OpenTelemetry gets none."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from typing import Any

from . import _sockets
from ._drivers import Database
from ._errors import RetryAfter, verdict
from ._message import Message
from ._sockets import Server


class Span:
    """Does nothing if it wraps no span."""

    def __init__(self, span: Any = None) -> None:
        self._span = span

    def active(self) -> AbstractContextManager[Any]:
        if self._span is None:
            return nullcontext()
        # An error's text may quote the body.
        manager: AbstractContextManager[Any] = _api().use_span(
            self._span, record_exception=False, set_status_on_exception=False
        )
        return manager

    def end(self, error: BaseException | None) -> None:
        if self._span is None:
            return
        if error is not None and not isinstance(found := verdict(error), RetryAfter):
            self._span.set_attribute("error.type", type(found or error).__name__)
            self._span.set_status(_api().Status(_api().StatusCode.ERROR))
        self._span.end()

    @contextmanager
    def ending(self) -> Iterator[None]:
        """The span is active in the block, and ends with the block's outcome."""
        try:
            with self.active():
                yield
        except BaseException as error:
            self.end(error)
            raise
        self.end(None)


def of_attempt(message: Message, subscriber: str, attempt: int, give_up: str | None, server: Server | None) -> Span:
    if (trace := _api()) is None:
        return Span()
    # `send` writes this format whichever propagator the application has.
    propagator = import_module("opentelemetry.trace.propagation.tracecontext").TraceContextTextMapPropagator()
    parent = propagator.extract({name.lower(): value for name, value in message.headers.items()})
    sender = trace.get_current_span(parent).get_span_context()
    attributes = {
        "messaging.operation.type": "process",
        "messaging.destination.subscription.name": subscriber,
        "messaging.sendoff.attempt": attempt,
        "messaging.sendoff.give_up.reason": give_up,
    }
    links = [trace.Link(sender)] if sender.is_valid else []
    operation = "give_up" if give_up else "process"
    return _start(operation, [message], server, attributes, kind=trace.SpanKind.CONSUMER, context=parent, links=links)


def sending(db: Database, messages: Sequence[Message]) -> AbstractContextManager[None]:
    if not (messages and (trace := _api()) and trace.get_current_span().get_span_context().is_valid):
        return nullcontext()
    attributes = {"messaging.operation.type": "send"}
    return _start("send", messages, _sockets.server(db.driver), attributes, kind=trace.SpanKind.PRODUCER).ending()


def _api() -> Any:
    return sys.modules.get("opentelemetry.trace")


def _start(
    operation: str, messages: Sequence[Message], server: Server | None, more: Mapping[str, object], **options: Any
) -> Span:
    first, count = messages[0], len(messages)
    topic = first.topic if all(message.topic == first.topic for message in messages) else None
    attributes = {
        "messaging.system": "sendoff",
        "messaging.operation.name": operation,
        "messaging.destination.name": topic,
        "messaging.message.id": first.id if count == 1 else None,
        "messaging.batch.message_count": count if count > 1 else None,
        "server.address": server and server.host,
        "server.port": server and server.port,
        **more,
    }
    known = {name: value for name, value in attributes.items() if value is not None}
    name = f"{operation} {topic}" if topic else operation
    return Span(_api().get_tracer("sendoff").start_span(name, attributes=known, **options))
