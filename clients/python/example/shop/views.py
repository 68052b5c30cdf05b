"""Takes orders."""

import json

from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path

import sendoff

from .models import Batch, Order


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


urlpatterns = [path("batches/<name>", place_batch)]
