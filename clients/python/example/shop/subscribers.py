"""Handles the messages that follow from an order, and writes a report. The worker finds this module by its name."""

import os
from datetime import timedelta
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from sendoff import Context, Message, RetryAfter, Tick, barrier
from sendoff.django import worker

from .models import Invoice, Order, Receipt, Report, Shipment


@worker.subscribe("billing", "orders.placed")
def invoice(connection: Any, message: Message) -> None:
    event = message.json()
    made = Invoice.objects.create(order_id=event["order"])
    barrier.ack(connection, event["batch"], event["order"], result=made.pk)


@worker.subscribe("shipping", "batches.done")
def ship(connection: Any, message: Message) -> None:
    continuation = message.json()
    batch = continuation["barrier"]
    invoices = [member.result for member in barrier.results(connection, batch)]
    status = barrier.status(connection, batch)
    if status and status.epoch != continuation["epoch"]:
        return  # The batch was reopened, so another continuation follows.
    Shipment.objects.create(batch_id=batch, address=barrier.state(connection, batch), invoices=invoices)


@worker.schedule("report", cron="0 3 * * MON-FRI", zone="Europe/Oslo")
def report(_: Any, tick: Tick) -> None:
    orders = Order.objects.filter(placed_at__gte=tick.since, placed_at__lt=tick.at)
    Report.objects.create(since=tick.since, until=tick.at, orders=orders.count())


def mail_receipt(_: Any, message: Message, context: Context) -> None:
    order, headers = message.json()["order"], {"Idempotency-Key": message.id}
    try:
        urlopen(Request(os.environ["MAIL_URL"], f"Order {order}".encode(), headers), timeout=30).close()
    except HTTPError as error:
        if error.code == 429:
            raise RetryAfter(timedelta(seconds=int(error.headers.get("Retry-After", 30))), pause=True) from None
        raise
    context.transaction(lambda _: Receipt.objects.create(order_id=order))


if "MAIL_URL" in os.environ:
    worker.subscribe("email", "orders.placed", mail_receipt, transaction=False, concurrency=20, attempts_max=12)
