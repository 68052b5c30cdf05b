"""What operators see of a handler's error."""

import json
import re
from datetime import timedelta
from http import HTTPStatus
from pathlib import Path

import drivers
import pymysql
import pytest
from django.core.validators import RegexValidator
from django.db import models
from processes import eventually
from test_calls import each_driver
from test_vectors import cases
from test_worker import SQLITE, among, quarantined

import sendoff
from sendoff._worker.detail import detail
from sendoff._worker.summary import summary


class Error(Exception):
    def __init__(self, message, cause=None, **attributes):
        super().__init__(message)
        vars(self).update(attributes)
        if cause:
            self.__cause__ = Error(**cause)


def throw(error):
    raise error


@cases("errors")
def test_detail(case):
    assert detail(Error(**case["thrown"])) == "".join(case["detail"])


def test_detail_survives_a_cycle_and_an_unreadable_error():
    class Broken(Exception):
        __str__ = None
        code = property(lambda _: 1 / 0)

    outer, inner = Broken(), Error("why", __notes__=["a note"])
    outer.__context__, inner.__cause__ = inner, outer
    assert (summary(outer), detail(outer)) == ("Broken", "Broken\nwhile handling Error: why\na note")
    outer.__suppress_context__ = True
    assert detail(outer) == "Broken"


def test_a_group_shows_its_first_members():
    group = drivers.group(*(Error("no") for _ in range(99)))
    first = "ExceptionGroup: all (99 sub-exceptions)"
    assert summary(group) == f"{first}; caused by Error: no"
    assert detail(group) == first + "\nincludes Error: no" * 15 + "\nand more errors"


@drivers.slow
@cases("validation_errors")
def test_pydantic_errors_have_codes_and_paths(case):
    from pydantic import ValidationError

    issues = [{"type": one["code"], "loc": tuple(one["path"]), "input": "secret"} for one in case["issues"]]
    assert summary(ValidationError.from_exception_data("Order", issues)) == f"ValidationError: {case['reason']}"


STORED = [
    (int, "ValueError: invalid literal for int() with base 10: ..."),
    (lambda value: int(value[:6].encode()), "ValueError: invalid literal for int() with base 10: ..."),
    (lambda value: {}[value], "KeyError: ..."),
    (lambda _: {}["amount"], "KeyError: amount"),
    (lambda _: None.amount, "AttributeError: NoneType object has no attribute amount"),
    (lambda value: Path(value[:20]).stat(), "FileNotFoundError: [Errno 2] No such file or directory: ..."),
    (HTTPStatus, "ValueError: ..."),
    (json.loads, "JSONDecodeError: Expecting value: line 1 column 1 (char 0)"),
    (models.IntegerField(name="n").get_prep_value, "ValueError: Field "),
    (RegexValidator("^$", "%(value)s is wrong."), "ValidationError: %(value)s is wrong"),
    (lambda value: throw(ValueError(f"can't find {value!r}")), "ValueError: can't find ..."),
    (
        lambda value: throw(pymysql.DataError(1062, f"Duplicate entry '{value}'")),
        "DataError: 1062: Duplicate entry ...",
    ),
]


@among(SQLITE)
def test_errors_are_stored_without_values(shop):
    value = 'secret\'s "secret" ' * 20
    shop.own.subscribe("s", "t", lambda _, message: STORED[int(message.id)][0](value), attempts_max=1)
    shop.send("t", *range(len(STORED)))
    shop.own.start()
    eventually(lambda: len(quarantined(shop.store)) == len(STORED))
    errors = quarantined(shop.store)
    for error, (_, expected) in zip(errors, STORED, strict=True):
        assert expected in error and "secret" not in error
    # The relay's filter keeps names and the text after a value.
    assert "Field 'n' expected a number" in "".join(errors)


@drivers.slow
@each_driver
def test_the_relay_keeps_the_reason_of_a_database_error(shop):
    shop.store.query("CREATE TABLE people (name varchar(20) UNIQUE, age integer CHECK (age < 200))")
    rows = ["('it''s secret', 1), ('it''s secret', 2)", "('a', 'secret')", "('secret', 200)"]

    async def insert(connection, message, _):
        await drivers.resolve(shop.driver.execute(connection, f"INSERT INTO people VALUES {rows[int(message.id)]}"))

    shop.subscribe("s", "t", insert, attempts_max=1)
    shop.send("t", 0, 1, 2)
    drivers.wait(shop.own.start())
    eventually(lambda: len(quarantined(shop.store)) == 3)
    for error in quarantined(shop.store):
        assert re.search("(?i)duplicate|integer|constraint", error) and "secret" not in error


def test_an_http_error_keeps_only_the_host():
    error = type("HTTPError", (OSError,), {"__module__": "requests.exceptions"})
    assert summary(error("500 for url 'http://me:pw@api:81/a?b=c'")) == "HTTPError: 500 for url http://api:81/..."
    assert summary(error("with url: /a?b=c (refused)")) == "HTTPError: with url: /... (refused)"


@pytest.mark.parametrize("module", [sendoff, sendoff.aio], ids=["blocking", "aio"])
def test_a_positional_payload_is_named(module):
    for call, options in [(module.send, {}), (module.send_once, {"id": 1}), (module.send_in_own_transaction, {})]:
        with pytest.raises(TypeError, match=r"payload by keyword, as json=") as raised:
            drivers.wait(call(None, "orders.placed", {"card": "secret"}, **options))
        assert "secret" not in str(raised.value)


def test_a_positional_cron_expression_is_named():
    worker = sendoff.Worker(pytest.fail)
    for times in ("0 3 * * *", timedelta(hours=1)):
        with pytest.raises(sendoff.InvalidInput, match="by keyword, as cron="):
            worker.schedule("report", times)
        for arguments in [(times, print), (print, times)]:
            with pytest.raises(TypeError, match="by keyword, as cron="):
                worker.schedule("report", *arguments)
