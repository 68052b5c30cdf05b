"""Changes barriers: with SQL functions on PostgreSQL, and elsewhere with outbox rows that the relay applies."""

import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields, replace
from datetime import timedelta
from typing import Any, Literal

from . import _hints, _late, _outcome, _values
from ._drivers import Database, writable
from ._errors import BarrierRefused, InvalidInput
from ._message import command
from ._outbox import insert
from ._settings import settings
from ._values import Identifier

_DEADLINE_SECONDS_MAX = 601_200
_ANSWER_TOPICS_MAX = 100
MEMBERS_MAX = 1_000_000
# Longer lists are split, so that each command is small and quickly applied.
COMMAND_MEMBERS_MAX = 1000
# A handler may pass on its continuation's headers, which include these.
_OVERWRITTEN_HEADERS = ("sendoff-barrier", "sendoff-barrier-epoch", "sendoff-barrier-reason")

# How an argument of PostgreSQL's functions is bound, if not as text.
_JSON = "CAST(CAST(? AS text) AS jsonb)"
_CASTS = {
    **dict.fromkeys(("members", "topics"), f"ARRAY(SELECT jsonb_array_elements_text({_JSON}))"),
    "headers": _JSON,
    "state": _JSON,
    "result": _JSON,
    "deadline": "make_interval(secs => CAST(? AS integer))",
    "at_least": "CAST(? AS bigint)",
    **dict.fromkeys(("ok", "first_failure_ends", "sealed", "strict"), "CAST(? AS boolean)"),
}


@dataclass(frozen=True)
class Created:
    """`differs` means that the barrier already existed with other members or options."""

    existing: bool
    differs: bool
    complete: bool


@dataclass(frozen=True)
class Acknowledged:
    """`duplicate` means that the member already had an outcome, which stands."""

    duplicate: bool
    complete: bool


@dataclass(frozen=True)
class Changed:
    """`members` is the number of members added."""

    members: int
    complete: bool


async def create(
    connection: Any,
    /,
    id: Identifier,
    members: Iterable[Identifier],
    *,
    continue_with: str | None = None,
    headers: Mapping[str, str] | None = None,
    state: Any = None,
    deadline: timedelta | None = None,
    on_deadline: Literal["mark", "continue"] = "mark",
    answered_by: str | Iterable[str] = (),
    at_least: int | None = None,
    counting: Literal["resolved", "successful"] = "resolved",
    first_failure_ends: bool = False,
    sealed: bool = True,
    strict: bool = False,
    tenant: str = "",
    parent: Identifier | None = None,
    _command_id: str | None = None,
    _nests_existing: bool = True,
) -> Created | None:
    """Creates a barrier, which sends a message to `continue_with` once its members are acknowledged.

    It becomes a member of `parent`, named by its id. With `answered_by`, its deadline waits only for earlier
    messages of those topics. Only the continuation carries `headers`.
    """
    names = member_names(members)
    if parent is not None and (tenant or _values.name("parent", parent) == _values.name("barrier id", id)):
        raise InvalidInput("the parent must be another barrier, and neither can have a tenant")
    _values.check_size("state", len(_outcome.checked_json("state", state)), 256 << 10)
    seconds = None if deadline is None else math.ceil(_values.duration("deadline", deadline).total_seconds())
    if seconds is not None and not 1 <= seconds <= _DEADLINE_SECONDS_MAX:
        raise InvalidInput(f"the deadline must be 1 to {_DEADLINE_SECONDS_MAX} seconds")
    if on_deadline != "mark" and (on_deadline != "continue" or deadline is None):
        raise InvalidInput("on_deadline must be mark, or continue with a deadline")
    if counting not in ("resolved", "successful"):
        raise InvalidInput("counting must be resolved or successful")
    if at_least is not None and (type(at_least) is not int or at_least < 1 or (sealed and at_least > len(names) > 0)):
        raise InvalidInput("at_least must be 1 to the number of members")
    topics = [_values.pattern(one) for one in ([answered_by] if isinstance(answered_by, str) else answered_by)]
    if len(topics) > _ANSWER_TOPICS_MAX:
        raise InvalidInput(f"answered_by has more than {_ANSWER_TOPICS_MAX} topics")
    plan = {
        "members": names,
        "continue_with": None if continue_with is None else _values.topic("continuation topic", continue_with),
        "headers": _continuation_headers(headers),
        "state": state,
        "on_deadline": on_deadline,
        "at_least": at_least,
        "counting": counting,
        "first_failure_ends": _values.flag("first_failure_ends", first_failure_ends),
        "sealed": _values.flag("sealed", sealed),
    }
    db = await writable(connection)
    if db.dialect == "postgres":
        if parent is not None:
            # A missing parent is refused before the child is written.
            await extend(db, "add", parent, [])
        function = "create_with_headers" if plan["headers"] else "create"
        created = await _call(
            db, Created, function, id, tenant, **plan, deadline=seconds, strict=_values.flag("strict", strict)
        )
        if created.existing and not _nests_existing:
            return created
        if topics and not created.existing:
            await _answer(db, "answered_by", id, tenant, topics=topics)
    else:
        created = None
        await _command(db, "create", id, tenant, _command_id, **plan, deadline_s=seconds, answered_by=topics or None)
    if parent is not None:
        await extend(db, "nest", parent, member_names([id]))
    return created


async def extend(db: Database, action: Literal["add", "nest"], id: Identifier, names: list[str]) -> None:
    """Adds members, even to a sealed barrier."""
    if db.dialect == "postgres":
        # An unsealed one grows at once, or `seal` would overtake the command.
        try:
            await _call(db, Changed, "change", id, "", action="grow", members=names)
            if action == "add":
                return
        except BarrierRefused as error:
            if error.code not in ("conflict", "cancelled"):
                raise
    for start in range(0, len(names), COMMAND_MEMBERS_MAX):
        await insert(db, command(action, id, members=names[start : start + COMMAND_MEMBERS_MAX]))


async def ack(
    connection: Any,
    /,
    id: Identifier,
    member: Identifier,
    *,
    ok: bool | None = None,
    error: object = None,
    result: Any = None,
    tenant: str = "",
) -> Acknowledged | None:
    """Records a member's outcome. Success and failure both resolve it, and the first outcome stands.

    `ok` defaults to true unless there is an `error`. A failure is made to fit the size limit.
    """
    succeeded = _values.flag("ok", error is None if ok is None else ok)
    [name] = member_names([member])
    db = await writable(connection)
    outcome = _outcome.success(error, result) if succeeded else _outcome.failure(error, result, db.dialect)
    if db.dialect != "postgres":
        await _command(db, "ack", id, tenant, member=name, **outcome)
        return None
    try:
        return await _call(db, Acknowledged, "ack", id, tenant, member=name, **outcome)
    except BarrierRefused as refusal:
        refusal._is_late_ack = refusal.code in _late.CODES
        if refusal._is_late_ack and _late.is_ignored():
            return Acknowledged(duplicate=False, complete=False)
        raise


async def grow(
    connection: Any, /, id: Identifier, members: Iterable[Identifier], *, tenant: str = ""
) -> Changed | None:
    """Adds members to a barrier that was created with `sealed=False`."""
    return await _change(connection, "grow", id, tenant, member_names(members))


async def seal(connection: Any, /, id: Identifier, *, tenant: str = "") -> Changed | None:
    """Fixes the list of members, so that the barrier can complete."""
    return await _change(connection, "seal", id, tenant)


async def cancel(connection: Any, /, id: Identifier, *, tenant: str = "", abort: bool = False) -> Changed | None:
    """Ends a barrier without a continuation, and skips a batch's members that have not started.

    With `abort`, the running handlers' `context.cancelled` is set too.
    """
    return await _change(connection, "abort" if _values.flag("abort", abort) else "cancel", id, tenant)


async def _change(
    connection: Any, action: str, id: Identifier, tenant: str, members: list[str] | None = None
) -> Changed | None:
    db = await writable(connection)
    if db.dialect == "postgres":
        return await _call(db, Changed, "change", id, tenant, action=action, members=members)
    await _command(db, action, id, tenant, members=members)
    return None


def member_names(members: Iterable[Identifier]) -> list[str]:
    if isinstance(members, str | bytes) or not isinstance(members, Iterable):
        raise InvalidInput(f"the members must be a list of names, not {type(members).__name__}")
    names = [_values.text("name of a member", member, 1024) for member in members]
    if "" in names:
        raise InvalidInput("the name of a member is empty")
    if len(names) > MEMBERS_MAX:
        raise InvalidInput(f"there are {len(names)} members, the limit is 1000000", "too_large")
    if len(set(names)) < len(names):
        raise BarrierRefused("a member is listed twice", "duplicate_name")
    return names


def _continuation_headers(headers: Mapping[str, str] | None) -> dict[str, str] | None:
    """Returns None if there are none."""
    if not isinstance(headers, Mapping | None):
        raise InvalidInput(f"the headers must be a mapping, not {type(headers).__name__}")
    if not headers:
        return None

    _values.check_headers(headers)
    for name in headers:
        if name.lower().startswith("sendoff-") and name.lower() not in _OVERWRITTEN_HEADERS:
            raise InvalidInput(f"the header {name} is reserved")
    return dict(headers)


def _given(arguments: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in arguments.items() if value is not None}


async def _call[Reply: (Created, Acknowledged, Changed)](
    db: Database, reply: type[Reply], function: str, id: Identifier, tenant: str, **rest: Any
) -> Reply:
    result = await _answer(db, function, id, tenant, **rest)
    return reply(**{field.name: result[field.name] for field in fields(reply)})


async def _answer(db: Database, function: str, id: Identifier, tenant: str, **rest: Any) -> Any:
    arguments = _given({"id": _values.name("barrier id", id), "tenant": _values.text("tenant", tenant, 255), **rest})
    casts = {name: _CASTS.get(name, "CAST(? AS text)") for name in arguments}
    listed = ", ".join(f'"{name}" => {cast}' for name, cast in casts.items())
    values = [_values.to_json(name, value) if _JSON in casts[name] else value for name, value in arguments.items()]
    [(text,)] = await db.query(f"SELECT CAST({db.name('barrier_' + function)}({listed}) AS text)", *values)
    result = json.loads(text)
    if "refused" in result:
        raise BarrierRefused(f"barrier {arguments['id']!r}: {result['detail']}", result["refused"])
    _hints.announce()
    return result


async def _command(
    db: Database, action: str, id: Identifier, tenant: str, command_id: str | None = None, /, **arguments: Any
) -> None:
    if tenant:
        raise InvalidInput("only PostgreSQL can change a tenant's barrier in your transaction")
    message = command(action, id, **arguments)
    _values.check_size("barrier command", len(message.body), settings.body_bytes_max)
    await insert(db, replace(message, id=command_id, source="sendoff.barrier") if command_id else message)
