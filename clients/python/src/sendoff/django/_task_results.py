"""Stores a task's call and return value as its message's result, and makes a `TaskResult` from a message's details."""

import builtins
import re
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum
from typing import Any

from django.conf import settings
from django.tasks import base
from django.tasks.base import TaskError, TaskResultStatus
from django.utils import timezone
from django.utils.json import normalize_json

from .. import Context, DeliveryDetails, InvalidInput, Reject
from .._decode import decode
from .._log import log

_STATUSES = {"running": TaskResultStatus.RUNNING, "quarantined": TaskResultStatus.FAILED}
_CLASS_NAME = re.compile(r"(\w+(?:\.\w+)*)(?::|$)")


@dataclass
class Call:
    """The body of a task's message. Bodies that wait in the outbox must stay readable."""

    task: str
    queue: str
    args: list[Any]
    kwargs: dict[str, Any]
    enqueued_at: datetime


class _Missing(Enum):
    """Unlike a plain object, this survives the pickling of a result."""

    VALUE = "not stored"


class TaskResult(base.TaskResult):
    """Tells a return value that could not be stored from None."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        value = super().return_value
        if value is _Missing.VALUE:
            raise ValueError("Task succeeded, but its return value could not be stored; it must be JSON within 8 KiB")
        return value


def normalized(value: object) -> object:
    """Returns a task's return value as Django's own backends pass it on. It never raises, as the task has succeeded."""
    with suppress(Exception):
        return normalize_json(value)
    return _Missing.VALUE


def keep_call(context: Context, call: Call) -> None:
    """Call it before the task, which may commit `context.transaction`. No result can be set after that."""
    _keep(context, call, {})


def keep_value(context: Context, call: Call, value: object) -> None:
    """Never raises, because the task has succeeded."""
    # Normalizing runs the code of the value's own class.
    with suppress(Exception):
        if _keep(context, call, {"value": normalize_json(value)}):
            return

    # The task may have set a result of its own, which has replaced the call.
    keep_call(context, call)
    if value is not None:
        log.warning(
            "task %s succeeded as message %r, but its return value is not stored", call.task, context.message.id
        )


def _keep(context: Context, call: Call, outcome: dict[str, object]) -> bool:
    """Returns whether the outcome fits. The arguments give way to it."""
    for kept in (call, replace(call, args=[], kwargs={})):
        with suppress(InvalidInput):
            context._store_result(vars(kept) | outcome)
            return True
    return False


def stored_call(details: DeliveryDetails) -> Call | None:
    """A message has its body until it ends. After that, only one that has succeeded has a result."""
    with suppress(Reject):
        call: Call = decode(Call, details.result, "result") if details.body is None else details.json(Call)
        return call
    return None


def progress(details: DeliveryDetails) -> dict[str, Any]:
    """Returns the fields of a `TaskResult` that change as the task runs."""
    is_successful = details.state == "handled"
    attempts = details.attempts + (details.state == "running")
    # `RetryAfter` leaves an error too, but is no failure.
    has_failed = details.attempts > 0 or details.state == "quarantined"

    return {
        "status": TaskResultStatus.SUCCESSFUL
        if is_successful
        else _STATUSES.get(details.state, TaskResultStatus.READY),
        "started_at": project_time(details.started_at),
        "last_attempted_at": project_time(details.started_at),
        "finished_at": project_time(details.ended_at),
        "errors": [_error(details.error)] if details.error and has_failed else [],
        # Django counts the attempts by this list. The workers are unknown.
        "worker_ids": [""] * attempts,
    }


def return_value(details: DeliveryDetails) -> object:
    return details.result.get("value", _Missing.VALUE) if details.state == "handled" else None


def project_time(time: datetime | None) -> datetime | None:
    """Without USE_TZ, Django's times are local and have no zone."""
    return time if time is None or settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


def _error(line: str) -> TaskError:
    """The line starts with the path of the task's exception. That of a crash, for example, names no class."""
    found = _CLASS_NAME.match(line)
    name = found[1] if found else ""

    if "." in name:
        return TaskError(exception_class_path=name, traceback=line)
    kind = getattr(builtins, name, None)
    is_builtin = isinstance(kind, type) and issubclass(kind, BaseException)
    return TaskError(exception_class_path=f"builtins.{name if is_builtin else 'Exception'}", traceback=line)
