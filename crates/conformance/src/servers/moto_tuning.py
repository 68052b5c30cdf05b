"""Removes repeated work from moto's DynamoDB.

Validation, conditions and responses remain moto's own. To test against an unmodified moto, set
SENDOFF_TEST_AWS_URL.
"""

import copy
import functools
import gc
from collections import defaultdict
from collections.abc import Callable
from typing import Any

# moto never frees a model object, so frequent collections only rescan a growing heap.
gc.set_threshold(200_000, 20, 100)

from moto.core import responses
from moto.core.serialize import ResponseSerializer as Serializer
from moto.dynamodb.models import DynamoDBBackend, Table
from moto.moto_server.werkzeug_app import DomainDispatcherApplication as Dispatcher


def with_items(table: Table, items: dict[Any, Any]) -> Table:
    view = object.__new__(type(table))
    view.__dict__.update(table.__dict__, items=defaultdict(dict, items))
    return view


def backup(table: Table, _memo: object) -> Table:
    """A transaction deep-copies its table once per action. Share the items instead."""
    if not table.has_range_key:
        return with_items(table, table.items)
    return with_items(table, {key: rows.copy() for key, rows in table.items.items() if rows})


def update_item(
    backend: DynamoDBBackend,
    table_name: str,
    key: Any,
    *args: Any,
    _original: Callable[..., Any] = DynamoDBBackend.update_item,
    **kwargs: Any,
) -> Any:
    """Only an update changes an item in place, so it first unshares the item from any backup."""
    if item := backend.get_item(table_name, key):
        table = backend.get_table(table_name)
        if table.has_range_key:
            table.items[item.hash_key][item.range_key] = copy.deepcopy(item)
        else:
            table.items[item.hash_key] = copy.deepcopy(item)
    return _original(backend, table_name, key, *args, **kwargs)


def query(
    table: Table,
    hash_key: Any,
    *args: Any,
    _original: Callable[..., Any] = Table.query,
    **kwargs: Any,
) -> Any:
    """A query sorts the whole table before it selects a partition. Select first."""
    if table.has_range_key and not table.all_indexes():
        table = with_items(table, {hash_key: table.items.get(hash_key, {})})
    return _original(table, hash_key, *args, **kwargs)


def member(
    serializer: Serializer,
    out: Any,
    value: Any,
    shape: Any,
    key: Any,
    _original: Callable[..., Any] = Serializer._serialize_structure_member,
) -> None:
    """An attribute has one of ten types. Do not search for the other nine under every alias."""
    parent = getattr(shape, "parent", None)
    if type(value) is dict and key not in value and parent and parent.name == "AttributeValue":
        return
    _original(serializer, out, value, shape, key)


Serializer._serialize_structure_member = member
DynamoDBBackend.update_item = update_item
Table.__deepcopy__ = backup
Table.query = query
# Pure lookups that moto repeats for every request.
Dispatcher.get_backend_for_host = functools.cache(Dispatcher.get_backend_for_host)
responses.method_names_from_class = functools.cache(responses.method_names_from_class)
