"""How an application tests its messaging with pytest."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import freezegun
import pytest
from flask_app import app, db, invoices, worker

from sendoff import Worker
from sendoff.pytest_plugin import Outbox

# The database's clock decides when a message is due, and cannot be frozen.
freezegun.configure(extend_ignore_list=["sendoff"])


@pytest.fixture
def sendoff_worker() -> Worker:
    return worker


@pytest.fixture
def sendoff_connection() -> Iterator[Any]:
    with app.app_context():
        db.session.execute(invoices.delete())
        db.session.commit()
        yield db.session


def test_an_order_is_announced(sendoff_outbox: Outbox) -> None:
    app.test_client().post("/orders/boat")
    assert [message.json() for message in sendoff_outbox.sent()] == [{"item": "boat"}]


@freezegun.freeze_time("2020-01-01")
def test_an_order_is_invoiced_after_a_minute(sendoff_outbox: Outbox) -> None:
    app.test_client().post("/orders/tent")
    assert sendoff_outbox.drain() == 0
    assert sendoff_outbox.drain(advance=timedelta(minutes=1)) == 1
    assert db.session.scalars(invoices.select()).all() == ["tent"]
