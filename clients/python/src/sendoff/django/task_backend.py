"""A backend for `django.tasks`. The module is not named `tasks`, which Celery would import on any version of Django."""

import os
import traceback
from collections.abc import Mapping
from dataclasses import fields, replace
from functools import partial
from typing import Any

from django.db import connections, transaction
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.module_loading import import_string

from .. import Context, DeliveryDetails, InvalidInput, Message, _values, message_details, send
from .._errors import undecodable, verdict
from .._message import new_id
from .._worker.summary import class_path, qualify
from . import Worker, _task_results, worker
from ._task_results import Call

__all__ = ["Backend"]

# Operators see this header even if they may not see bodies.
_NAME_HEADER = "sendoff-task"
_OWN_OPTIONS = ("headers", "keep_results")


class Backend(BaseTaskBackend):
    """Enqueues in the caller's transaction. `sendoff.django.worker` runs the tasks.

    OPTIONS are those of `subscribe`, and these two:

    - `keep_results` turns on `get_result`. Each successful task's arguments and return value are then stored.
    - `headers` is a function, or its dotted path. It gets each new `TaskResult`, and returns the message's headers.

    `group_by` can name one of those headers, or `sendoff-task`, which has the task's dotted path.
    """

    supports_defer = True
    supports_async_task = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        self.supports_get_result = _values.flag("keep_results", self.options.get("keep_results", False))
        self._subscriber = f"django-tasks-{alias}"
        self._topic = f"django.tasks.{alias}"

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        self.validate_task(task)
        call = Call(task.module_path, task.queue_name, args, kwargs, timezone.now())
        result = self._result(task, new_id(), call)

        # The result has the arguments as Django normalizes them. The application's `json_encoder` may lack dataclasses.
        body = vars(call) | {"args": result.args, "kwargs": result.kwargs, "enqueued_at": call.enqueued_at.isoformat()}
        headers = {**self._application_headers(result), _NAME_HEADER: call.task}
        # Without USE_TZ, the time is local.
        due_at = task.run_after and task.run_after.astimezone()
        with transaction.atomic(worker.using):
            send(connections[worker.using], self._topic, id=result.id, json=body, headers=headers, due_at=due_at)

        task_enqueued.send(type(self), task_result=result)
        return result

    def _application_headers(self, result: TaskResult) -> Mapping[str, str]:
        option = self.options.get("headers")
        if option is None:
            return {}

        # The function's module may define tasks, so it cannot be imported while the backend is being made.
        function = import_string(option) if isinstance(option, str) else option
        if not callable(function):
            raise InvalidInput("the task backend's option headers must be a function, or its dotted path")

        headers = function(result)
        if not isinstance(headers, Mapping | None):
            raise InvalidInput(
                f"the task backend's function headers must return a mapping, not {type(headers).__name__}"
            )
        return headers or {}

    def get_result(self, result_id: str) -> TaskResult:
        """Raises `TaskResultDoesNotExist` once the task's call is gone, as after it was cancelled or discarded."""
        if not self.supports_get_result:
            raise NotImplementedError(f'to read results, add "keep_results": True to the OPTIONS of {self.alias}')

        details = self._details(result_id)
        call = details and _task_results.stored_call(details)
        if not (details and call):
            raise TaskResultDoesNotExist(result_id)

        try:
            task = self._enqueued_task(call, run_after=_task_results.project_time(details.due_at))
        except ImportError as error:
            raise TaskResultDoesNotExist(result_id) from error

        result = replace(self._result(task, details.id, call), **_task_results.progress(details))
        object.__setattr__(result, "_return_value", _task_results.return_value(details))
        return result

    def _details(self, id: str) -> DeliveryDetails | None:
        found = message_details(connections[worker.using], id, with_bodies=True)
        if found is None or found.topic != self._topic:
            return None

        # The application's own subscribers may take the topic too.
        own = (one for one in [*found.subscribers, found] if one.subscriber in (self._subscriber, None))
        return next(own, None)

    def _subscribe_sendoff(self, starting: Worker) -> None:
        if starting is worker and all(subscriber.name != self._subscriber for subscriber in worker._subscribers):
            options = {name: value for name, value in self.options.items() if name not in _OWN_OPTIONS}
            worker.subscribe(self._subscriber, self._topic, self._run, **options)

    def _run(self, _: Any, message: Message, context: Context) -> None:
        call = message.json(Call)
        try:
            task = self._enqueued_task(call)
        except ImportError as error:
            missing = f"; the module {error.name} is missing" if isinstance(error, ModuleNotFoundError) else ""
            raise undecodable(f"cannot import a task named {call.task}{missing}") from error

        now = timezone.now()
        result = replace(
            self._result(task, message.id, call),
            status=TaskResultStatus.RUNNING,
            started_at=now,
            last_attempted_at=now,
            # Django counts the attempts by this list. The earlier workers are unknown.
            worker_ids=[""] * (context.attempt - 1) + [str(os.getpid())],
        )
        context._on_final_error = partial(self._fail, result)
        task_started.send(type(self), task_result=result)
        if self.supports_get_result:
            _task_results.keep_call(context, call)

        first = [TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = task.call(*first, *call.args, **call.kwargs)
        except Exception as error:
            if self.supports_get_result:
                qualify(verdict(error) or error)
            raise

        if self.supports_get_result:
            # The task may have changed its arguments in place.
            _task_results.keep_value(context, message.json(Call), value)
        returned = _task_results.normalized(value)
        transaction.on_commit(lambda: self._finish(result, TaskResultStatus.SUCCESSFUL, returned), worker.using)

    def _enqueued_task(self, call: Call, **changes: object) -> Task:
        """`Task.using` would validate it again, and refuse a queue that has left QUEUES since."""
        defined = import_string(call.task)
        if not isinstance(defined, Task):
            raise ImportError(f"{call.task} is not a task")  # noqa: TRY004

        values = {field.name: getattr(defined, field.name) for field in fields(defined)}
        task = object.__new__(type(defined))
        for name, value in (values | {"backend": self.alias, "queue_name": call.queue} | changes).items():
            object.__setattr__(task, name, value)
        return task

    def _fail(self, result: TaskResult, error: BaseException) -> None:
        if isinstance(error, KeyboardInterrupt):
            return

        details = "".join(traceback.format_exception(error))
        result.errors.append(TaskError(exception_class_path=class_path(error), traceback=details))
        self._finish(result, TaskResultStatus.FAILED)

    def _finish(self, result: TaskResult, status: TaskResultStatus, value: object = None) -> None:
        finished = replace(result, status=status, finished_at=timezone.now())
        object.__setattr__(finished, "_return_value", value)
        task_finished.send_robust(type(self), task_result=finished)

    def _result(self, task: Task, id: str, call: Call) -> TaskResult:
        return _task_results.TaskResult(
            task=task,
            id=id,
            status=TaskResultStatus.READY,
            enqueued_at=call.enqueued_at,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=call.args,
            kwargs=call.kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
