"""Describes an error in one line, which is stored and shown to operators."""

import re
from contextlib import suppress

from .._drivers import DB_API_PACKAGES, package_names
from .._errors import NotInTransaction

TEXT_MAX = 1024

_PACKAGES = {*DB_API_PACKAGES, "asyncpg", "django", "sqlalchemy"}
# As in `Duplicate entry 'x' for key 'k'`, `invalid input syntax for type integer: "x"` and `argument $1: 5`.
_VALUE = re.compile(r"""((?:entry|value|near|:) (?=\\?["'])|argument \$\d+: )(?:.*( for (?:key|column) .*)|.*)""")


def summary(error: BaseException) -> str:
    """Leaves out the values that a database error quotes. Most are on later lines."""
    # There may be no text, or `__str__` may fail.
    with suppress(Exception):
        is_database = not _PACKAGES.isdisjoint(package_names(error))
        fields = next(iter((getattr(error, "orig", None) or error).args), None) if is_database else None
        # pg8000 prints all of the server's fields on one line.
        text = fields["M"] if isinstance(fields, dict) and "M" in fields else str(error)
        line = text.lstrip().splitlines()[0][:TEXT_MAX]
        if is_database:
            line = _VALUE.sub(r"\1...\2", line)
        elif isinstance(error, NotInTransaction) and error.__cause__:
            line += f"; caused by {summary(error.__cause__)}"
        return f"{type(error).__name__}: {line}"[:TEXT_MAX]
    return type(error).__name__
