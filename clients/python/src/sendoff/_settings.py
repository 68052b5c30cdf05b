"""Process-wide settings."""

from dataclasses import dataclass

from . import _values
from ._errors import InvalidInput


@dataclass
class Settings:
    source: str = "app"
    schema: str = "sendoff"
    body_bytes_max: int = 16 << 20


settings = Settings()


def configure(*, source: str | None = None, schema: str | None = None, body_bytes_max: int | None = None) -> None:
    """Sets the default source of messages, the PostgreSQL schema or the size limit of bodies."""
    if source is not None:
        settings.source = _values.name("source", source)
    if schema is not None:
        # It becomes part of SQL text.
        if not (isinstance(schema, str) and schema.isascii() and schema.isidentifier()):
            raise InvalidInput("the schema must consist of ASCII letters, digits and underscores")
        settings.schema = schema
    if body_bytes_max is not None:
        if not isinstance(body_bytes_max, int) or body_bytes_max < 0:
            raise InvalidInput("body_bytes_max must be a number of bytes")
        settings.body_bytes_max = body_bytes_max
