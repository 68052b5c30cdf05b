"""Runs the internal tasks of PostgreSQL's barriers for a drain. A worker leaves this to its relay."""

import json
from typing import Any

from .._drivers import Database
from .._message import Message
from .._values import RESERVED_PREFIX
from .records import delete_message


async def run_task(db: Database, seq: int, message: Message) -> bool:
    """Returns whether the task is done."""

    async def call(function: str, arguments: str, *values: object) -> Any:
        [(result,)] = await db.query(f"SELECT {db.name(f'barrier_{function}')}({arguments})", *values)
        return result

    text, kind = "CAST(? AS text)", message.topic.removeprefix(RESERVED_PREFIX)
    task = json.loads(message.body) if kind == "barrier" else {}
    if kind in ("barrier.add", "barrier.nest", "barrier.abort", "barrier.report"):
        batch = (message.key or "").removeprefix("barrier:")
        await call("apply", f"{text}, {text}, {text}", message.topic, batch, message.body.decode())
    elif task.get("act") == "ascend":
        await call("ascend", f"{text}, {text}", task.get("tenant", ""), task["barrier"])
    elif task.get("act") in ("deadline", "first_failure"):
        names, epoch = (task.get("tenant", ""), task["barrier"], task["incarnation"], task["act"]), int(task["epoch"])
        due = json.loads(await call("due", f"{text}, {text}, {text}, {epoch}, {text}", *names))
        barrier = f"{int(due.get('no', 0))}, {epoch}"
        if due.get("stands") and await call("close", f"{barrier}, {text}", task["act"]):
            await call("give_up", f"{barrier}, '', {2**31 - 1}")
            if not await call("closed", barrier):
                return False
    else:
        return False
    await delete_message(db, seq)
    return True
