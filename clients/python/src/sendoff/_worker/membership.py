"""What a drain reads about a message's batch. A worker leaves this to its relay."""

from .._drivers import Database, decode
from .._message import BATCH_HEADER, Message

_DEPTH_MAX = 16


def _of_barrier(db: Database, value: str) -> str:
    return f"(SELECT {value} FROM {db.name('barrier')} WHERE tenant = '' AND id = ? ORDER BY no DESC LIMIT 1)"


async def batch_of(db: Database, message: Message) -> str | None:
    """The batch in the message's header, if it lists the message as a member that has not succeeded."""
    batch = message.headers.get(BATCH_HEADER)
    if not batch:
        return None

    has_not_succeeded = "state <> -1" if db.dialect == "mysql" else "ok IS NOT TRUE"
    sql = f"SELECT 1 FROM {db.name('barrier_member')} WHERE barrier = {_of_barrier(db, 'no')} AND name = ?"
    return batch if await db.query(f"{sql} AND {has_not_succeeded}", batch, message.id.encode()) else None


async def is_cancelled(db: Database, batch: str) -> bool:
    """Whether the batch or one of its ancestors is cancelled."""
    own = _of_barrier(db, "CASE WHEN state = 'cancelled' OR cancellation IS NOT NULL THEN 1 END")
    sql = f"SELECT {own} AS own, {_of_barrier(db, 'parent_id')} AS parent"
    for _ in range(_DEPTH_MAX):
        [(cancelled, parent)] = await db.query(sql, batch, batch)
        if cancelled or not parent:
            return bool(cancelled)
        batch = decode(parent)
    return False
