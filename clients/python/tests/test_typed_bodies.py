"""Dataclasses, enums and Pydantic models as bodies."""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import TYPE_CHECKING, ClassVar, Generic, Literal, TypeVar
from uuid import UUID, uuid4

import drivers
import pytest

import sendoff
from sendoff._outbox import build_from

if TYPE_CHECKING:
    from logging import Logger


class Size(Enum):
    SMALL = "s"


@dataclass
class Line:
    count: int
    size: Size = Size.SMALL
    price: Decimal | None = None


@dataclass
class Order:
    id: UUID
    at: datetime
    lines: "list[Line]"  # noqa: UP037
    notes: dict[int, tuple[Literal["gift"], float]] = field(default_factory=dict)


def message(value):
    return build_from({"topic": "t", "json": value})


def check_mismatch(kind, value, text):
    with pytest.raises(sendoff.Reject, match=text) as raised:
        message(value).json(kind)
    assert raised.value._is_undecodable and "secret" not in str(raised.value)


def test_a_dataclass_arrives_as_it_was_sent():
    order = Order(uuid4(), datetime.now(UTC), [Line(1), Line(2, price=Decimal("0.10"))], {1: ("gift", 0.5)})
    assert message(order).json(Order) == order
    assert message(Line(1)).json() == {"count": 1, "size": "s", "price": None}
    assert message({"count": 1, "added": "later"}).json(Line) == Line(1)


def test_a_mismatch_is_undecodable_and_names_only_the_field():
    check_mismatch(Line, ["secret"], "body does not match Line")
    check_mismatch(Line, {}, "body.count is missing")
    for name, value in [("count", "secret"), ("count", True), ("count", None), ("size", "secret"), ("price", "secret")]:
        check_mismatch(list[Line], [{"count": 1, name: value}], f"{name} does not match")

    with pytest.raises(sendoff.InvalidInput, match="complex"):
        message(1).json(complex)


@drivers.slow
def test_a_pydantic_model_arrives_as_it_was_sent():
    from pydantic import BaseModel, Field

    class Parcel(BaseModel, strict=True):
        sent_at: datetime = Field(alias="sentAt")

    parcel = Parcel(sentAt=datetime.now(UTC))
    assert message([parcel]).json(list[Parcel]) == [parcel]
    check_mismatch(Parcel, {"sentAt": "secret"}, "at sentAt")


Item = TypeVar("Item")


@dataclass
class Page(Generic[Item]):  # noqa: UP046
    items: list[Item]


type Pair[Item] = tuple[Item, Item]
type Tree = Size | list[Tree]


@dataclass
class Box[Item]:
    pair: Pair[Item]
    tree: Tree


def test_type_aliases_and_type_parameters_are_followed():
    box = Box((uuid4(), uuid4()), [Size.SMALL, [Size.SMALL]])
    assert message(box).json(Box[UUID]) == box


@dataclass
class Count:
    count: int


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Count | Line, Line(1)),
        (Line | Count, Count(1)),
        (datetime | date, date(2030, 1, 1)),
        (dict[Size, int], {Size.SMALL: 1}),
    ],
)
def test_a_field_keeps_its_type(kind, value):
    assert message(Page([value])).json(Page[kind]) == Page([value])


def test_a_class_variable_may_have_a_type_that_only_type_checkers_import():
    @dataclass
    class Logged:
        log: ClassVar[Logger]
        quoted: "ClassVar[Logger]"  # noqa: UP037
        day: date

    assert message({"day": "2030-01-01"}).json(Logged) == Logged(date(2030, 1, 1))


@drivers.slow
def test_pydantic_changes_no_value_silently():
    import pydantic
    from pydantic import BaseModel, Field

    @pydantic.dataclasses.dataclass
    class Step:
        dry_run: bool = Field(False, serialization_alias="dryRun")

    class Job(BaseModel, extra="forbid"):
        steps: list[Step] | None = Field(None, validation_alias="allSteps")

    for value in (Step(dry_run=True), Job(allSteps=[Step(dry_run=True)])):
        assert message(value).json(type(value)) == value

    class Login(BaseModel):
        token: pydantic.SecretStr

    with pytest.raises(sendoff.InvalidInput, match="secret in Login"):
        message(Login(token="hush"))
