"""Finds the application's pools and sessions. Handlers may use any of them, and only the garbage collector knows all."""

import gc
import sys
from collections.abc import Collection
from typing import Any


def classes(module: str, name: str) -> list[type]:
    """Returns a class and its direct subclasses, or nothing if the application has not imported the module."""
    base = getattr(sys.modules.get(module), name, None)
    return [base, *base.__subclasses__()] if base else []


def instances(kinds: Collection[type]) -> list[Any]:
    """Searches the whole heap, so call it rarely."""
    if not kinds:
        return []
    was_frozen = gc.get_freeze_count()
    gc.unfreeze()
    found = [one for one in gc.get_referrers(*kinds) if type(one) in kinds]
    if was_frozen:
        gc.freeze()
    return found
