"""Reads barriers."""

import json
from dataclasses import dataclass, field, fields
from typing import Any, Literal

from . import _values
from ._drivers import Database, database, decode
from ._errors import BarrierRefused, InvalidInput
from ._values import Identifier

# Each takes a tenant and an id.
_BARRIER = {
    "mysql": "SELECT b.no, b.state, b.reason, b.epoch, b.sealed, s.state_value FROM sendoff_barrier b "
    "LEFT JOIN sendoff_barrier_state s ON s.barrier = b.no WHERE b.tenant = ? AND b.id = ? ORDER BY b.no DESC LIMIT 1",
    "sqlite": "SELECT no, state, reason, epoch, sealed, state_value FROM sendoff_barrier "
    "WHERE tenant = ? AND id = ? AND NOT gone",
}
_MEMBER_STATUS = {
    "mysql": "CASE m.state WHEN -1 THEN 'ok' WHEN -2 THEN 'failed' WHEN b.generation THEN 'pending' ELSE 'missing' END",
    "sqlite": "CASE WHEN m.missing THEN 'missing' WHEN m.ok THEN 'ok' WHEN NOT m.ok THEN 'failed' ELSE 'pending' END",
}
_LATE = (
    "(SELECT NULLIF(coalesce(l.final_outcome, l.last_failure), l.outcome) FROM sendoff_barrier_member l "
    "WHERE l.barrier = r.barrier AND l.name = r.name AND r.status <> 'ok')"
)
# Takes the barrier's number and the name to start after. MySQL has a sentinel row with an empty name.
_MEMBERS = "FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no WHERE b.no = ? AND m.name > ?"


@dataclass(frozen=True)
class Status:
    """`state` is the stage, such as `open`. `state_value` is what `create` was given as `state`."""

    state: str
    reason: str | None
    epoch: int
    sealed: bool
    complete: bool
    total: int
    resolved: int
    pending: int
    failed: int
    missing: int
    state_value: Any = field(repr=False)


@dataclass(frozen=True)
class Result:
    """A member and its outcome. In a name that is not UTF-8, bytes become surrogates, as in `os.fsdecode`.

    `late` is how the member's message last ended, if its batch does not count that.
    """

    member: str
    status: Literal["ok", "failed", "pending", "missing"]
    error: str | None
    result: Any = field(repr=False)
    late: Result | None = field(default=None, compare=False)


async def status(connection: Any, /, id: Identifier, *, tenant: str = "") -> Status | None:
    """Returns a barrier's progress, or None if there is no such barrier."""
    db = await database(connection)
    found = await find(db, id, tenant)
    if found is None:
        return None
    if db.dialect != "postgres":
        sql = f"SELECT {_MEMBER_STATUS[db.dialect]} AS status, count(*) AS n {_MEMBERS} GROUP BY 1"
        counts = dict.fromkeys(("ok", "failed", "pending", "missing"), 0)
        counts |= {decode(name): count for name, count in await db.query(sql, found["no"], b"")}
        found |= {**counts, "total": sum(counts.values()), "resolved": counts["ok"] + counts["failed"]}
    return Status(**{field.name: found[field.name] for field in fields(Status)})


async def state(connection: Any, /, id: Identifier, *, tenant: str = "") -> Any:
    """Returns what `create` was given as `state`."""
    return (await _get(await database(connection), id, tenant))["state_value"]


async def results(
    connection: Any, /, id: Identifier, *, after: str | None = None, limit: int = 1_000_000, tenant: str = ""
) -> list[Result]:
    """Returns the members in byte order. To read pages, set `limit` and pass the last member as `after`."""
    if type(limit) is not int or limit < 1:
        raise InvalidInput("the limit must be a positive integer")
    start = _values.text("member to start after", "" if after is None else after, 1024)
    db = await database(connection)
    found = await _get(db, id, tenant)

    if db.dialect == "postgres":
        late = f"CASE WHEN status <> 'ok' THEN {db.name('barrier_late')}(b.id, member_bytes, b.tenant) END"
        rows = await db.query(
            "SELECT member_bytes, status, CAST(jsonb_build_object('error', error, 'result', result) AS text), "
            f"CAST({late} AS text) AS late FROM (SELECT CAST(? AS text) AS id, CAST(? AS text) AS tenant) b, "
            f"{db.name('barrier_results')}(b.id, CAST(? AS text), {limit}, b.tenant)",
            found["id"],
            tenant,
            start or None,
        )
    else:
        page = f"SELECT m.barrier, m.name, {_MEMBER_STATUS[db.dialect]} AS status, m.outcome {_MEMBERS} ORDER BY m.name"
        sql = f"SELECT r.name, r.status, r.outcome, {_LATE} AS late FROM ({page} LIMIT {limit}) r"
        rows = await db.query(f"{sql} ORDER BY r.name", found["no"], start.encode())
    return [_result(*row) for row in rows]


def _result(member: bytes, status: Any, outcome: str | bytes | None, late: str | bytes | None = None) -> Result:
    parsed = json.loads(outcome or "{}")
    name = bytes(member).decode(errors="surrogateescape")
    late_result = _result(member, "ok" if json.loads(late)["ok"] else "failed", late) if late else None
    return Result(name, decode(status), parsed.get("error"), parsed.get("result"), late_result)


async def _get(db: Database, id: Identifier, tenant: str) -> dict[str, Any]:
    found = await find(db, id, tenant)
    if found is None:
        raise BarrierRefused(f"barrier {str(id)!r}: there is no such barrier", "not_found")
    return found


async def find(db: Database, id: Identifier, tenant: str) -> dict[str, Any] | None:
    id, tenant = _values.name("barrier id", id), _values.text("tenant", tenant, 255)
    if db.dialect == "postgres":
        sql = f"SELECT CAST({db.name('barrier_status')}(CAST(? AS text), CAST(? AS text)) AS text)"
        [(text,)] = await db.query(sql, id, tenant)
        return None if text is None else dict(json.loads(text))
    rows = await db.query(_BARRIER[db.dialect], tenant, id)
    if not rows:
        return None
    no, stage, reason, epoch, sealed, value = map(decode, rows[0])
    return {
        "no": no,
        "state": stage,
        "reason": reason,
        "epoch": epoch,
        "sealed": bool(sealed),
        "complete": stage in ("complete", "deadline"),
        "state_value": json.loads(value or "null"),
    }
