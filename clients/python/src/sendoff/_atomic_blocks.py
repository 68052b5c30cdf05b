"""Ends the blocks of Django's `atomic` that an application's code has entered and never left.

Such a block would take the exit of the worker's own block, so nothing would commit. It also survives `close()`,
and would break the connection for every later handler.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ._errors import InvalidInput


@contextmanager
def refusing_open_blocks() -> Iterator[None]:
    """Rolls back the blocks that the enclosed code leaves open on any database, and makes that code fail."""
    from django.db import connections
    from django.db.transaction import Atomic

    depths = {one.alias: len(one.atomic_blocks) for one in connections.all(initialized_only=True)}
    try:
        yield
    finally:
        left_open = [
            block
            for one in connections.all(initialized_only=True)
            for block in one.atomic_blocks[depths.get(one.alias, 0) :]
        ]
        for block in reversed(left_open):
            # A subclass may be half entered, so its own exit is skipped. The connection may also be lost.
            with suppress(Exception):
                Atomic.__exit__(block, InvalidInput, None, None)

    if left_open:
        raise InvalidInput("the handler left an atomic() block open, so the writes in that block were rolled back")
