"""Converts Pydantic's models and dataclasses to JSON and back, without importing Pydantic."""

import json
from collections.abc import Mapping
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin


def is_pydantic(kind: Any) -> bool:
    return hasattr(kind, "__pydantic_validator__")


def dump(value: Any) -> Any:
    options = {"by_alias": True, "round_trip": True}

    def in_mode(mode: str) -> Any:
        # A model may override this method.
        if hasattr(value, "model_dump"):
            return value.model_dump(mode=mode, **options)
        return value.__pydantic_serializer__.to_python(value, mode=mode, **options)

    dumped = in_mode("json")
    if "**********" in str(dumped) and _has_secret(in_mode("python")):
        raise TypeError(f"a secret in {type(value).__name__} would arrive masked; give that field a serializer")
    return dumped


def _has_secret(value: Any) -> bool:
    if isinstance(value, Mapping):
        return any(map(_has_secret, value.values()))
    if isinstance(value, list | tuple | set | frozenset):
        return any(map(_has_secret, value))
    return hasattr(value, "get_secret_value")


def load(kind: Any, value: Any) -> Any:
    # A strict model takes dates and enums only from JSON text.
    text = json.dumps(_with_validation_names(kind, value))
    if hasattr(kind, "model_validate_json"):
        return kind.model_validate_json(text)
    return kind.__pydantic_validator__.validate_json(text)


def _with_validation_names(kind: Any, value: Any) -> Any:
    """A field that is written under one name and read under another would silently get its default."""
    arguments = get_args(kind)
    if get_origin(kind) in (Union, UnionType, Annotated):
        # Of several choices, only Pydantic knows which one the value is.
        choices = [choice for choice in arguments if is_pydantic(choice) or get_args(choice)]
        return _with_validation_names(choices[0], value) if len(choices) == 1 else value

    if isinstance(value, dict) and is_pydantic(kind):
        return _renamed_fields(kind, value)
    if isinstance(value, dict) and arguments:
        return {key: _with_validation_names(arguments[-1], item) for key, item in value.items()}
    if isinstance(value, list) and arguments and arguments[1:] in ((), (...,)):
        return [_with_validation_names(arguments[0], item) for item in value]
    return value


def _renamed_fields(kind: Any, given: dict[str, Any]) -> dict[str, Any]:
    renamed = dict(given)
    fields = kind.model_fields if hasattr(kind, "model_fields") else kind.__pydantic_fields__

    for name, field in fields.items():
        written = field.serialization_alias or name
        if written not in renamed:
            continue

        aliases = getattr(field.validation_alias, "choices", [field.validation_alias or name])
        read = [alias for alias in aliases if isinstance(alias, str)]
        target = read[0] if read and given.keys().isdisjoint(read) else written
        renamed[target] = _with_validation_names(field.annotation, renamed.pop(written))
    return renamed
