"""A backend for `django.tasks`. The module is not named `tasks`, which Celery would import on any version of Django."""

import os
import traceback
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from django.db import connections, transaction
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.module_loading import import_string

from .. import Context, Message, Reject, send
from .._errors import undecodable, verdict
from .._message import new_id
from . import Worker, worker

__all__ = ["Backend"]


@dataclass
class _Call:
    task: str
    queue: str
    args: list[Any]
    kwargs: dict[str, Any]
    enqueued_at: datetime


class Backend(BaseTaskBackend):
    """Enqueues in the caller's transaction. `sendoff.django.worker` runs the tasks, with OPTIONS as for `subscribe`."""

    supports_defer = True
    supports_async_task = True

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        self.validate_task(task)
        call = _Call(task.module_path, task.queue_name, args, kwargs, timezone.now())
        result = self._result(task, new_id(), call)

        # The result has the arguments as Django normalizes them. The application's `json_encoder` may lack dataclasses.
        body = vars(call) | {"args": result.args, "kwargs": result.kwargs, "enqueued_at": call.enqueued_at.isoformat()}
        # Without USE_TZ, the time is local.
        due_at = task.run_after and task.run_after.astimezone()
        with transaction.atomic(worker.using):
            send(connections[worker.using], f"django.tasks.{self.alias}", id=result.id, json=body, due_at=due_at)

        task_enqueued.send(type(self), task_result=result)
        return result

    def _subscribe_sendoff(self, starting: Worker) -> None:
        name = f"django-tasks-{self.alias}"
        if starting is worker and all(subscriber.name != name for subscriber in worker._subscribers):
            worker.subscribe(name, f"django.tasks.{self.alias}", self._run, **self.options)

    def _run(self, _: Any, message: Message, context: Context) -> None:
        call = message.json(_Call)
        task = _find(call.task).using(backend=self.alias, queue_name=call.queue)

        now = timezone.now()
        result = replace(
            self._result(task, message.id, call),
            status=TaskResultStatus.RUNNING,
            started_at=now,
            last_attempted_at=now,
            # Django counts the attempts by this list. The earlier workers are unknown.
            worker_ids=[""] * (context.attempt - 1) + [str(os.getpid())],
        )
        task_started.send(type(self), task_result=result)

        first = [TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = task.call(*first, *call.args, **call.kwargs)
        except Exception as error:
            asked = verdict(error)
            if isinstance(asked, Reject) or (asked is None and context.is_last_attempt):
                path = f"{type(error).__module__}.{type(error).__qualname__}"
                result.errors.append(TaskError(exception_class_path=path, traceback=traceback.format_exc()))
                self._finish(result, TaskResultStatus.FAILED)
            raise
        transaction.on_commit(lambda: self._finish(result, TaskResultStatus.SUCCESSFUL, value), worker.using)

    def _finish(self, result: TaskResult, status: TaskResultStatus, value: object = None) -> None:
        finished = replace(result, status=status, finished_at=timezone.now())
        object.__setattr__(finished, "_return_value", value)
        task_finished.send_robust(type(self), task_result=finished)

    def _result(self, task: Task, id: str, call: _Call) -> TaskResult:
        return TaskResult(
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


def _find(path: str) -> Task:
    with suppress(ImportError):
        if isinstance(task := import_string(path), Task):
            return task
    raise undecodable(f"cannot import a task named {path}")
