"""A handler may acknowledge a barrier that has ended, which only PostgreSQL refuses.

The handler can catch that. If it does not, the acknowledgement is ignored, as on MySQL and SQLite.
"""

import dis
import sys
import traceback
from collections.abc import Awaitable, Callable
from contextvars import ContextVar

from ._errors import BarrierRefused

CODES = ("conflict", "cancelled", "expired")

# A function with `try` or `with` has this instruction.
_CATCHING = "PUSH_EXC_INFO"

_ignoring: ContextVar[bool] = ContextVar("sendoff.late", default=False)


async def tolerating(run: Callable[[], Awaitable[None]], may_repeat: Callable[[], bool] = lambda: True) -> None:
    """If a late acknowledgement fails the handler, runs it once more and ignores them."""
    try:
        return await run()
    except BarrierRefused as error:
        if not (error._is_late_ack and may_repeat()):
            raise
    token = _ignoring.set(True)
    try:
        await run()
    finally:
        _ignoring.reset(token)


def is_ignored() -> bool:
    """Where no caller could catch the refusal, the handler is spared its second run."""
    if _ignoring.get():
        return True
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_code is tolerating.__code__:
            return True
        is_ours = str(frame.f_globals.get("__name__")).startswith("sendoff.")
        if not is_ours and any(one.opname == _CATCHING for one in dis.get_instructions(frame.f_code)):
            break
    return False
