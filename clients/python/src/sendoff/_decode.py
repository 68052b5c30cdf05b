"""Converts parsed JSON to an annotated type. A mismatch names the field, but never its value."""

from annotationlib import Format
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from datetime import date, datetime, time
from decimal import Decimal
from enum import EnumMeta
from types import NoneType
from typing import Any, Literal, NewType, TypeAliasType, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from . import _pydantic
from ._errors import InvalidInput, Reject, undecodable
from ._worker.summary import summary

# The types of JSON value that each takes.
_SCALARS = {str: (str,), bool: (bool,), int: (int,), float: (int, float), UUID: (str,)}


def decode(kind: Any, value: Any, path: str) -> Any:
    try:
        return _convert(kind, value, path)
    except InvalidInput:
        raise
    except (ValueError, ArithmeticError) as error:
        issues = f": {summary(error)}" if type(error).__module__.startswith("pydantic") else ""
        raise undecodable(f"{path} does not match {getattr(kind, '__name__', kind)}{issues}") from None


def _convert(kind: Any, value: Any, path: str) -> Any:
    origin = get_origin(kind) or kind
    arguments = get_args(kind)

    if kind in (Any, object):
        return value
    if isinstance(kind, NewType):
        return decode(kind.__supertype__, value, path)
    if isinstance(origin, TypeAliasType):
        variables = dict(zip(origin.__type_params__, arguments, strict=False))
        return decode(_substituted(origin.__value__, variables), value, path)
    if origin is Union:
        for choice in sorted(arguments, key=lambda choice: _misfit(choice, value)):
            with suppress(Reject):
                return decode(choice, value, path)
        raise ValueError

    if _pydantic.is_pydantic(kind):
        return _pydantic.load(kind, value)
    if is_dataclass(origin):
        return _dataclass(kind, _expect(value, dict), path)

    if origin in (list, Sequence, tuple):
        items = _expect(value, list)
        is_fixed = origin is tuple and arguments and ... not in arguments
        kinds = arguments if is_fixed else (arguments[:1] or (Any,)) * len(items)
        decoded = [decode(item_kind, item, f"{path}.*") for item_kind, item in zip(kinds, items, strict=True)]
        return tuple(decoded) if origin is tuple else decoded
    if origin in (dict, Mapping):
        key_kind, item_kind = arguments or (Any, Any)
        return {
            int(key) if key_kind is int else decode(key_kind, key, f"{path}.*"): decode(item_kind, item, f"{path}.*")
            for key, item in _expect(value, dict).items()
        }
    return _scalar(kind, value)


def _misfit(choice: Any, value: Any) -> int:
    """Orders a union's types, so that the one that would change the value least is tried first."""
    if choice is type(value):
        return -2
    if choice is date:
        return -1
    if not isinstance(value, dict):
        return 0

    known = getattr(choice, "model_fields", None) or getattr(get_origin(choice) or choice, "__dataclass_fields__", {})
    aliases = {getattr(field, "serialization_alias", None) or name for name, field in known.items()}
    return len(value.keys() - aliases) * 2 + bool(aliases - value.keys())


def _scalar(kind: Any, value: Any) -> Any:
    if kind in (None, NoneType):
        return _expect(value, NoneType)
    if kind in _SCALARS:
        return kind(_expect(value, *_SCALARS[kind]))
    if kind is Decimal:
        return Decimal(str(_expect(value, str, int, float)))
    if kind in (datetime, date, time):
        return kind.fromisoformat(_expect(value, str))
    if isinstance(kind, EnumMeta):
        return kind(value)
    if get_origin(kind) is Literal:
        choices = get_args(kind)
        return choices[[getattr(choice, "value", choice) for choice in choices].index(value)]
    raise InvalidInput(f"cannot decode JSON into {kind}; use a Pydantic model")


def _dataclass(kind: Any, given: dict[str, Any], path: str) -> Any:
    origin = get_origin(kind) or kind
    variables = dict(zip(getattr(origin, "__parameters__", ()), get_args(kind), strict=False))
    # An annotation that is no field, such as a `ClassVar`, may name a type that only type checkers import.
    hints = get_type_hints(origin, format=Format.FORWARDREF)

    values = {}
    for field in fields(origin):
        if field.init and field.name in given:
            hint = _substituted(hints[field.name], variables)
            values[field.name] = decode(hint, given[field.name], f"{path}.{field.name}")
        elif field.init and field.default is MISSING and field.default_factory is MISSING:
            raise undecodable(f"{path}.{field.name} is missing")
    return origin(**values)


def _substituted(hint: Any, variables: Mapping[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return variables.get(hint, Any)
    if get_origin(hint) and (parameters := getattr(hint, "__parameters__", ())):
        return hint[tuple(variables.get(parameter, Any) for parameter in parameters)]
    return hint


def _expect(value: Any, *kinds: type) -> Any:
    if type(value) not in kinds:
        raise ValueError
    return value
