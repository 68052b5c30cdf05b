"""Runs a handler in an OpenTelemetry consumer span."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module

from .._errors import RetryAfter
from .context import Context


@contextmanager
def traced(context: Context) -> Iterator[None]:
    # An application that has not imported OpenTelemetry has no tracer.
    if (trace := sys.modules.get("opentelemetry.trace")) is None:
        yield
        return
    message = context.message
    # `send` writes this format whichever propagator the application has.
    propagator = import_module("opentelemetry.trace.propagation.tracecontext").TraceContextTextMapPropagator()
    parent = propagator.extract({name.lower(): value for name, value in message.headers.items()})
    sender = trace.get_current_span(parent).get_span_context()
    attributes = {
        "messaging.system": "sendoff",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": message.topic,
        "messaging.destination.subscription.name": context.subscriber,
        "messaging.message.id": message.id,
        "sendoff.attempt": context.attempt,
    }
    links = [trace.Link(sender)] if sender.is_valid else []
    span = trace.get_tracer("sendoff").start_span(
        f"process {message.topic}", parent, trace.SpanKind.CONSUMER, attributes, links
    )
    # An error's text may quote the body.
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        try:
            yield
        except BaseException as error:
            if not isinstance(error, RetryAfter):
                span.set_attribute("error.type", type(error).__name__)
                span.set_status(trace.Status(trace.StatusCode.ERROR))
            raise
