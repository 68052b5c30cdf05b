"""Adds advice to a driver's error about a missing table of Sendoff's. Its type and codes stay, for callers that catch it."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from ._settings import settings

_ADVICE = "Sendoff's tables are missing; run `sendoff migrate`, sendoff.migrate() or Django's `manage.py migrate`"
_MISSING = (
    r"""no such table: sendoff_|\.sendoff_\w+' doesn't exist|(relation|schema) "{schema}(\.\w+)?" does not exist"""
    r"|function {schema}\.\w+\(.*\) does not exist"
)


@contextmanager
def advising_migrate() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if re.search(_MISSING.format(schema=settings.schema), str(error).partition("\n")[0]):
            match error.args:
                case [str(text)] | [int(), str(text)]:
                    error.args = (*error.args[:-1], f"{text}\n{_ADVICE}")
            if "`sendoff migrate`" not in str(error):
                # Python prints notes from 3.11 on.
                vars(error).setdefault("__notes__", []).append(_ADVICE)
        raise
