"""Django's worker, and a view for webhooks. In INSTALLED_APPS, it makes `manage.py migrate` migrate Sendoff's tables."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext

from django.core.exceptions import RequestDataTooBig
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.http import HttpRequest, HttpResponse, HttpResponseNotAllowed

from .. import _handler
from .._calls import Apply
from .._webhook import Secrets
from ._worker import Worker, locale_restored

__all__ = ["Worker", "handler", "worker"]

View = Callable[[HttpRequest], HttpResponse]

worker = Worker()


def handler(consumer: str, *, using: str = DEFAULT_DB_ALIAS, secrets: Secrets | None = None) -> Callable[[Apply], View]:
    """Turns `apply(connection, message)` into a view that applies each delivery once, in `transaction.atomic`."""

    @contextmanager
    def others() -> Iterator[None]:
        with ExitStack() as stack:
            for alias, database in connections.settings.items():
                if alias != using and database["ATOMIC_REQUESTS"]:
                    stack.enter_context(transaction.atomic(alias))
            yield

    def wrap(apply: Apply) -> View:
        respond = _handler.responder(consumer, lambda: nullcontext(connections[using]), apply, secrets, others)

        def view(request: HttpRequest) -> HttpResponse:
            if request.method != "POST":
                return HttpResponseNotAllowed(["POST"])
            try:
                body = request.body
            except RequestDataTooBig:
                # Django's own 400 would have the sender retry forever.
                return HttpResponse(status=413)
            with locale_restored():
                status, reason = respond(request.headers, body)
            content = reason.encode(errors="replace")
            return HttpResponse(content, "text/plain; charset=utf-8", status, headers=status.headers)

        # The signature authenticates the request.
        vars(view).update(csrf_exempt=True, login_required=False)
        # With ATOMIC_REQUESTS, a commit could fail after the inbox has recorded the message.
        for alias in {using, *connections}:
            transaction.non_atomic_requests(alias)(view)
        return view

    return wrap
