"""Runs the statements that all clients share: functions on PostgreSQL, and elsewhere the files in `sql/queries`."""

import re
from collections.abc import Mapping
from functools import cache
from importlib.resources import files

from ._drivers import Database, Dialect, Row

Arguments = Mapping[str, str | int | None]

_PLACEHOLDER = re.compile(r":([a-z_]+)")
# The other arguments of PostgreSQL's functions are text.
_POSTGRES_TYPES = {"max_rows": "integer", "with_bodies": "boolean", "seq": "bigint", "claim": "bigint"}


async def read(db: Database, name: str, arguments: Arguments) -> list[Row]:
    """Runs a query whose function is named after its file. The arguments are in the function's order."""
    if db.dialect == "postgres":
        return await call_function(db, f"outbox_{name.replace('-', '_')}", arguments)
    return await db.query(*statement(db, name, arguments))


async def call_function(db: Database, name: str, arguments: Arguments) -> list[Row]:
    casts = ", ".join(f"CAST(CAST(? AS text) AS {_POSTGRES_TYPES.get(argument, 'text')})" for argument in arguments)
    return await db.query(f"SELECT * FROM {db.name(name)}({casts})", *map(_as_text, arguments.values()))


def statement(db: Database, name: str, arguments: Arguments) -> Row:
    """Returns a file's statement, followed by its positional parameters."""
    sql = query_file(name, db.dialect)
    values = [_as_text(arguments[placeholder]) for placeholder in _PLACEHOLDER.findall(sql)]
    return _PLACEHOLDER.sub("?", sql), *values


@cache
def query_file(name: str, dialect: Dialect) -> str:
    return (files("sendoff") / "sql" / "queries" / f"{name}.{dialect}.sql").read_text(encoding="utf-8")


def _as_text(value: str | int | None) -> str | None:
    """The statements cast their numbers, so no driver has to guess a type. A boolean becomes 1 or 0."""
    return str(int(value)) if isinstance(value, int) else value
