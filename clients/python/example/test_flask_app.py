"""How an application tests its messaging with pytest."""

from collections.abc import Iterator
from datetime import timedelta

import freezegun
import pytest
from flask_app import app, db, invoices, worker

import sendoff.testing

# The database's clock decides when a message is due, and cannot be frozen.
freezegun.configure(extend_ignore_list=["sendoff"])


@pytest.fixture(autouse=True)
def empty_tables() -> Iterator[None]:
    """Otherwise a test would handle the messages that an earlier one has committed."""
    with app.app_context():
        sendoff.testing.reset(db.session)
        db.session.execute(invoices.delete())
        db.session.commit()
        yield


def test_an_order_is_announced() -> None:
    app.test_client().post("/orders/boat")
    assert [message.json() for message in sendoff.testing.sent(db.session)] == [{"item": "boat"}]


@freezegun.freeze_time("2020-01-01")
def test_an_order_is_invoiced_after_a_minute() -> None:
    app.test_client().post("/orders/tent")
    assert worker.drain() == 0
    assert worker.drain(advance=timedelta(minutes=1)) == 1
    assert db.session.scalars(invoices.select()).all() == ["tent"]
