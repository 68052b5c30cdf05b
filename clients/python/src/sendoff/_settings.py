"""Process-wide settings."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from . import _values
from ._errors import InvalidInput

JsonEncoder = Callable[[Any], str | bytes]


@dataclass
class Settings:
    source: str = "app"
    schema: str = "sendoff"
    body_bytes_max: int = 16 << 20
    json_encoder: JsonEncoder = field(default_factory=lambda: partial(_values.to_json, "body"))


settings = Settings()


def configure(
    *,
    source: str | None = None,
    schema: str | None = None,
    body_bytes_max: int | None = None,
    json_encoder: JsonEncoder | None = None,
) -> None:
    """Sets the default source of messages, the PostgreSQL schema, the size limit of bodies or the encoder of `json`.

    The defaults are `source="app"`, `schema="sendoff"` and `body_bytes_max=16777216`. The changes apply to the whole
    process. `json_encoder` is a function that returns `str` or `bytes`, such as `orjson.dumps`.
    """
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
    if json_encoder is not None:
        if not callable(json_encoder):
            raise InvalidInput("json_encoder must be a function from a value to str or bytes")
        settings.json_encoder = json_encoder
