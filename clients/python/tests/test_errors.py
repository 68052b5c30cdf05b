"""What operators see of a handler's error."""

import builtins
import json
import sys
from http import HTTPStatus
from pathlib import Path

import drivers
import pytest
from django.core.validators import RegexValidator
from django.db import models
from test_vectors import cases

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


def caught(call, *arguments):
    try:
        call(*arguments)
    except Exception as error:  # noqa: BLE001
        return error
    pytest.fail("nothing was raised")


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
    # On Python 3.10, pytest imports the package.
    group = sys.modules.get("exceptiongroup", builtins).ExceptionGroup("all", [Error("no") for _ in range(99)])
    first = "ExceptionGroup: all (99 sub-exceptions)"
    assert summary(group) == f"{first}; caused by Error: no"
    assert detail(group) == first + "\nincludes Error: no" * 15 + "\nand more errors"


@drivers.slow
@cases("validation_errors")
def test_pydantic_errors_have_codes_and_paths(case):
    from pydantic import ValidationError

    issues = [{"type": one["code"], "loc": tuple(one["path"]), "input": "secret"} for one in case["issues"]]
    assert summary(ValidationError.from_exception_data("Order", issues)) == f"ValidationError: {case['reason']}"


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (int, "ValueError: invalid literal for int() with base 10: ..."),
        (lambda value: {}[value], "KeyError: ..."),
        (lambda _: {}["amount"], "KeyError: 'amount'"),
        (lambda value: Path(value[:20]).stat(), "FileNotFoundError: [Errno 2] No such file or directory: ..."),
        (HTTPStatus, "ValueError: ... is not a valid HTTPStatus"),
        (json.loads, "JSONDecodeError: Expecting value: line 1 column 1 (char 0)"),
        (models.IntegerField(name="n").get_prep_value, "ValueError: Field 'n' expected a number but got ...."),
        (RegexValidator("^$", "%(value)s is wrong."), "ValidationError: %(value)s is wrong"),
        (lambda _: throw(ValueError("no 'plan' at http://a/b?c")), "ValueError: no 'plan' at http://a/b?c"),
    ],
)
def test_only_a_library_s_quotes_are_left_out(call, expected):
    assert summary(caught(call, 'secret\'s "secret" ' * 20)) == expected


def test_an_http_error_keeps_only_the_host():
    error = type("HTTPError", (OSError,), {"__module__": "requests.exceptions"})
    assert summary(error("500 for url 'http://me:pw@api:81/a?b=c'")) == "HTTPError: 500 for url 'http://api:81/...'"
    assert summary(error("with url: /a?b=c (refused)")) == "HTTPError: with url: /... (refused)"
