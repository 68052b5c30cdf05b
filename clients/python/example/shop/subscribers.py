"""Handles the messages that follow from an order. The worker finds this module by its name."""

from typing import Any

from sendoff import Message, barrier
from sendoff.django import worker

from .models import Invoice, Shipment


@worker.subscribe("billing", "orders.placed")
def invoice(connection: Any, message: Message) -> None:
    event = message.json()
    made = Invoice.objects.create(order_id=event["order"])
    barrier.ack(connection, event["batch"], event["order"], result=made.pk)


@worker.subscribe("shipping", "batches.done")
def ship(connection: Any, message: Message) -> None:
    batch = message.json()["barrier"]
    invoices = [member.result for member in barrier.results(connection, batch)]
    Shipment.objects.create(batch_id=batch, address=barrier.state(connection, batch), invoices=invoices)
