"""Describes an error in one line, which is stored and shown to operators."""

import dis
import re
import sys
from contextlib import suppress
from traceback import walk_tb
from typing import Any

from .._drivers import DB_API_PACKAGES, package_names
from .._errors import NotInTransaction
from .detail import members

TEXT_MAX = 1024

_PACKAGES = {*DB_API_PACKAGES, "asyncpg", "django", "sqlalchemy"}
# As in `Duplicate entry 'x' for key 'k'`, `invalid input syntax for type integer: "x"` and `argument $1: 5`.
_VALUE = re.compile(
    r"""((?:entry|value|near|:) (?=\\?["'])|argument \$\d+: )(?:.*( for (?:key|column) .*| is out of range for type \w+$)|.*)"""
)
_HTTP_PACKAGES = {"requests", "urllib3", "httpx", "aiohttp"}
# Only the scheme and the host stay. A path may hold a token, as a query may.
_URL = re.compile(r"(\w+://)(?:[^\s/?]*@)?([^\s/?']*)\S*?(?='?(?:\s|$))|(?<=url: )/\S*")
_CONVERTERS = {*sys.stdlib_module_names, "django", "sqlalchemy"}
# A string's repr, which may be cut short, unless it names a Django field.
_QUOTED = re.compile(r"""(?<!\w)(?<!^Field )b?(['"])(?:\\.?|(?!\1)[^\\])*(?:\1|$)""")
_ISSUES_MAX = 3


def summary(error: BaseException) -> str:
    """Leaves out the values that common libraries quote. Most are on later lines."""
    # There may be no text, or `__str__` may fail.
    with suppress(Exception):
        line = _reason(error)
        cause = error.__cause__ if isinstance(error, NotInTransaction) else next(iter(members(error)), None)
        if cause is not None:
            line += f"; caused by {summary(cause)}"
        return f"{type(error).__name__}: {line}"[:TEXT_MAX]
    return type(error).__name__


def _reason(error: Any) -> str:
    packages, name = package_names(error), type(error).__name__
    if name == "ValidationError" and packages[0] in ("pydantic", "pydantic_core"):
        return _issues([(one["type"], one["loc"]) for one in error.errors()])
    if name == "ValidationError" and _raised_by(error) == "django":
        by_field = error.update_error_dict({}).items()
        # `message` has placeholders where the values go.
        texts = [(str(one.message), field) for field, errors in by_field for one in errors]
        return _issues([(text.partition("\n")[0].rstrip("."), [field]) for text, field in texts])
    if name == "StatementError" and "sqlalchemy" in packages and error.orig is not None:
        return summary(error.orig)
    is_database = not _PACKAGES.isdisjoint(packages)
    fields = next(iter((getattr(error, "orig", None) or error).args), None) if is_database else None
    # pg8000 prints all of the server's fields on one line.
    text: str = fields["M"] if isinstance(fields, dict) and "M" in fields else str(error)
    line = text.lstrip().splitlines()[0][:TEXT_MAX]
    if is_database:
        return _VALUE.sub(r"\1...\2", line)
    if not _HTTP_PACKAGES.isdisjoint(packages):
        return _URL.sub(r"\1\2/...", line)
    if _quotes_input(error) and _raised_by(error) in _CONVERTERS:
        return _QUOTED.sub("...", line)
    return line


def _quotes_input(error: BaseException) -> bool:
    if type(error) is KeyError:
        # A key that is written in the code is a field's name.
        return all(error.args[0] not in frame.f_code.co_consts for frame, _ in walk_tb(error.__traceback__))
    return type(error) in (ValueError, LookupError) or isinstance(error, OSError) and error.filename is not None


def _issues(issues: list[tuple[str, list[object]]]) -> str:
    """A validator's messages may quote values. So may the steps of a path that are not names."""
    texts = []
    for code, steps in issues:
        path = ".".join(str(step) if str(step).isidentifier() else "*" for step in steps if step != "__all__")
        texts.append(f"{code} at {path}" if path else code)
    kinds = list(dict.fromkeys(texts))
    return ", ".join(kinds[:_ISSUES_MAX]) + (", ..." if len(kinds) > _ISSUES_MAX else "")


def _raised_by(error: BaseException) -> str | None:
    """The package with the `raise` statement, which tells a handler's own ValueError from that of `int`."""
    if (last := error.__traceback__) is None:
        return None
    while last.tb_next:
        last = last.tb_next
    # A function written in C has no frame, so the traceback ends at the call.
    if dis.opname[last.tb_frame.f_code.co_code[last.tb_lasti]] != "RAISE_VARARGS":
        return "builtins"
    return str(last.tb_frame.f_globals.get("__name__")).partition(".")[0]
