"""A Django view for deliveries. In INSTALLED_APPS, this also makes `manage.py migrate` migrate Sendoff's tables."""

from collections.abc import Callable
from contextlib import nullcontext

from django.core.exceptions import RequestDataTooBig
from django.db import DEFAULT_DB_ALIAS, connections
from django.http import HttpRequest, HttpResponse, HttpResponseNotAllowed

from .. import _handler
from .._webhook import Secrets

__all__ = ["handler"]

View = Callable[[HttpRequest], HttpResponse]


def handler(
    consumer: str, *, using: str = DEFAULT_DB_ALIAS, secrets: Secrets | None = None
) -> Callable[[_handler.Apply], View]:
    """Turns `apply(connection, message)` into a view that applies each delivery once, in `transaction.atomic`."""

    def wrap(apply: _handler.Apply) -> View:
        handle = _handler.handler(consumer, lambda: nullcontext(connections[using]), secrets=secrets)(apply)

        def view(request: HttpRequest) -> HttpResponse:
            if request.method != "POST":
                return HttpResponseNotAllowed(["POST"])
            try:
                body = request.body
            except RequestDataTooBig:
                # Django's own 400 would have the sender retry forever.
                return HttpResponse(status=413)
            return HttpResponse(status=handle(request.headers, body))

        # The signature authenticates the request.
        vars(view).update(csrf_exempt=True, login_required=False)
        return view

    return wrap
