"""Takes orders, and handles the messages that follow from them."""

import json
from typing import Any

from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path

import sendoff.django

from .models import Batch, Invoice, Order, Shipment


def place_batch(request: HttpRequest, name: str) -> HttpResponse:
    form = json.loads(request.body)
    with transaction.atomic():
        batch, is_new = Batch.objects.get_or_create(name=name)
        if is_new:
            orders = [Order.objects.create(batch=batch, item=item).pk for item in form["items"]]
            sendoff.barrier.create(connection, name, orders, continue_with="batches.done", state=form["address"])
            for order in orders:
                sendoff.send(connection, "orders.placed", key=order, json={"batch": name, "order": order})
    return HttpResponse(status=201 if is_new else 200)


@sendoff.django.handler("shop")
def receive(connection: Any, message: sendoff.Message) -> None:
    event = message.json()
    if message.topic == "orders.placed":
        invoice = Invoice.objects.create(order_id=event["order"])
        sendoff.barrier.ack(connection, event["batch"], event["order"], result=invoice.pk)
    elif message.topic == "batches.done":
        address = sendoff.barrier.state(connection, event["barrier"])
        invoices = [member.result for member in sendoff.barrier.results(connection, event["barrier"])]
        Shipment.objects.create(batch_id=event["barrier"], address=address, invoices=invoices)


urlpatterns = [path("batches/<name>", place_batch), path("messages", receive)]
