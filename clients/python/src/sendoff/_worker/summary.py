"""Describes an error in one line, which is stored and shown to operators.

The relay removes whatever the line has in quotes. This module removes the values that are not quoted, and takes the
quotes off text that is known not to be a value.
"""

import re
from contextlib import suppress
from traceback import walk_tb
from typing import Any

from .._drivers import DB_API_PACKAGES, package_names
from .._errors import NotInTransaction, members

TEXT_MAX = 1024

_PACKAGES = {*DB_API_PACKAGES, "asyncpg", "django", "sqlalchemy"}
# asyncpg prints the value that it could not encode.
_ARGUMENT = re.compile(r"(argument \$\d+: ).*")
_HTTP_PACKAGES = {"requests", "urllib3", "httpx", "aiohttp"}
# Only the scheme and the host stay. A path may hold a token, as a query may.
_URL = re.compile(r"(\w+://)(?:[^\s/?]*@)?([^\s/?']*)\S*?(?='?(?:\s|$))|(?<=url: )/\S*")
_QUOTED_NAME = re.compile(r"'([A-Za-z_][\w.]*)'")
# The relay would take the quote in `b'x'` for an apostrophe.
_BYTES_PREFIX = re.compile(r"""(?<![\w'"])b(?=['"])""")
_NAME_OR_REST = re.compile(r"""((?:relation|constraint|column|table) "[\w.]+")|(?<!\w)['"].*""")
_ISSUES_MAX = 3
_CLASS_PATH = "_sendoff_class_path"


def summary(error: BaseException) -> str:
    # There may be no text, or `__str__` may fail.
    with suppress(Exception):
        line = _BYTES_PREFIX.sub("", _reason(error))
        cause = error.__cause__ if isinstance(error, NotInTransaction) else next(iter(members(error)), None)
        if cause is not None:
            line += f"; caused by {summary(cause)}"
        return f"{_class_name(error)}: {line}"[:TEXT_MAX]
    return _class_name(error)


def qualify(error: BaseException) -> None:
    """Makes the error's summary name the module of its class, so that a reader can import the class."""
    if type(error).__module__ != "builtins":
        vars(error)[_CLASS_PATH] = class_path(error)


def class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"


def _class_name(error: BaseException) -> str:
    return str(vars(error).get(_CLASS_PATH, type(error).__name__))


def until_quote(line: str) -> str:
    """Cuts a line at its first quoted value. It is for lines that no relay filters."""
    return _NAME_OR_REST.sub(lambda found: found[1] or "...", line)


def _reason(error: Any) -> str:
    packages, name = package_names(error), type(error).__name__
    if name == "ValidationError" and packages[0] in ("pydantic", "pydantic_core"):
        return _issues([(one["type"], one["loc"]) for one in error.errors()])
    if name == "ValidationError" and "django" in packages:
        by_field = error.update_error_dict({}).items()
        # `message` has placeholders where the values go.
        texts = [(str(one.message), field) for field, errors in by_field for one in errors]
        return _issues([(text.partition("\n")[0].rstrip("."), [field]) for text, field in texts])
    if name == "StatementError" and "sqlalchemy" in packages and error.orig is not None:
        return summary(error.orig)
    if not _PACKAGES.isdisjoint(packages):
        return _ARGUMENT.sub(r"\1...", _first_line(_database_text(error)))
    line = _first_line(str(error))
    if not _HTTP_PACKAGES.isdisjoint(packages):
        # httpx and aiohttp quote the status.
        return _URL.sub(r"\1\2/...", line).replace("'", "")
    return _QUOTED_NAME.sub(r"\1", line) if _quotes_names(error) else line


def _first_line(text: str) -> str:
    return text.lstrip().splitlines()[0][:TEXT_MAX]


def _database_text(error: Any) -> str:
    match (getattr(error, "orig", None) or error).args:
        # pg8000 prints all of the server's fields on one line.
        case [{"M": str(text)}]:
            return text
        # MySQL's drivers print a tuple, which quotes the whole text.
        case [int(code), str(text)]:
            return f"{code}: {text}"
    # Older versions of SQLAlchemy quote the class of asyncpg's error.
    return re.sub(r"<class '([\w.]+)'>", r"\1", str(error), count=1)


def _quotes_names(error: BaseException) -> bool:
    if type(error) is KeyError:
        # A key that is written in the code is a field's name.
        return any(error.args[0] in frame.f_code.co_consts for frame, _ in walk_tb(error.__traceback__))
    if type(error) is TypeError:
        return re.search(r"' object |operand type|instances of|required \S+ argument", str(error)) is not None
    return isinstance(error, AttributeError | NameError | ImportError)


def _issues(issues: list[tuple[str, list[object]]]) -> str:
    """A validator's messages may quote values. So may the steps of a path that are not names."""
    texts = []
    for code, steps in issues:
        path = ".".join(str(step) if str(step).isidentifier() else "*" for step in steps if step != "__all__")
        texts.append(f"{code} at {path}" if path else code)
    kinds = list(dict.fromkeys(texts))
    return ", ".join(kinds[:_ISSUES_MAX]) + (", ..." if len(kinds) > _ISSUES_MAX else "")
