"""Django's worker, and a view for webhooks. In INSTALLED_APPS, it makes `manage.py migrate` migrate Sendoff's tables.

The test runner migrates them too. Both do so first, on each database where routers allow the label `sendoff`.

On SQLite, `sendoff.django` makes transactions begin with `BEGIN IMMEDIATE`, unless you set `transaction_mode`.

After a `TransactionTestCase`, or a test with `transactional_db`, Django's flush also empties Sendoff's tables. With
`available_apps` or `serialized_rollback`, call `reset` yourself.

## Django's tasks

`sendoff.django.task_backend.Backend` is a backend for `django.tasks`. `enqueue` joins the open transaction, or commits
by itself if there is none. `sendoff.django.worker` and its `drain` run the tasks.

Each backend is one subscriber, `django-tasks-ALIAS`, and its `OPTIONS` are the subscriber's, plus `keep_results` and
`headers`. A backend's queues share the subscriber's limits; add a backend for different ones. A task that the worker
cannot import is quarantined, and tried again after a deploy.

- `run_after`, `async def` and `takes_context` are supported.
- `get_result` and `refresh` need `"keep_results": True`.
- `priority` is not supported, and Django raises an error.
- `task_enqueued` is sent at `enqueue`, and `task_started` at each attempt.
- `task_finished` is sent after the commit, or after the rollback if the task or its commit fails and will not be
  retried. For timeouts, crashes and lost connections, use `on_give_up`.

A task is a message whose id is `result.id` and whose topic is `django.tasks.ALIAS`, so you can list it or cancel it
like any other. A running task sees an abort in `sendoff.Context.current().cancelled`. Its header `sendoff-task` has the
task's name, which operators see even without access to bodies.

For more headers, set the option `headers` to a function or its dotted path. `enqueue` calls it with the new
`TaskResult`, and sends the mapping that it returns. So `"headers": lambda result: {"tenant": connection.schema_name}`
lets a hook choose the task's tenant from `context.message.headers`. With `"group_by": "tenant"` in `OPTIONS`, tenants
then take turns. With `"group_by": "sendoff-task"`, the kinds of task do.

## A task's result

`"keep_results": True` stores the arguments and return value of each successful task as its message's result. Anyone who
can read results can then read those arguments. A task's body and its result are both objects with `task`, `args` and
`kwargs`, and the result also has `value`. So a page of tasks needs only `list_messages(with_bodies=True)`. `get_result`
reads the bodies of unfinished tasks, so on PostgreSQL its role must be allowed to select them.

- `status` is `READY` also between attempts. It is `FAILED` while the task is quarantined; a retry makes it `READY`
  again.
- `started_at` and `last_attempted_at` are both the start of the latest attempt.
- `attempts` includes a running attempt. `worker_ids` has an empty string for each.
- `errors` has the latest error, until the task succeeds. Its `traceback` is the error's one stored line.
- `return_value` raises `ValueError` if the value was not JSON, did not fit into 8 KiB, or came after
  `context.transaction`. The task still succeeds, and the worker logs a warning.
- `args` and `kwargs` are empty after a success if they did not fit into 8 KiB together with the return value.

`get_result` and `refresh` raise `TaskResultDoesNotExist` in these cases:

- The task's outcome has expired, by default after a day.
- The task was cancelled or discarded, or a worker without `keep_results` ran it. Its name and arguments are then gone,
  but `message_details` can still show how it ended.
- The task's function can no longer be imported.
"""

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
    """Turns `apply(connection, message)` into a view that applies each delivery once, in `transaction.atomic`.

    The view needs no CSRF token or login, and answers 413 above `DATA_UPLOAD_MAX_MEMORY_SIZE`.
    """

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
