"""How an application tests its messaging. Run with `manage.py test shop`."""

from django.db import connection
from django.test import TestCase

from sendoff.testing import delivery, sent

from .models import Invoice


class ShopTest(TestCase):
    def test_an_order_is_invoiced_once(self) -> None:
        self.client.post("/batches/monday", {"address": "1 Quay Street", "items": ["tent"]}, "application/json")
        [placed] = sent(connection, "orders.placed")

        headers, body = delivery(placed.topic, body=placed.body)
        for _ in range(2):
            response = self.client.post("/messages", body, "application/json", headers=headers)
            self.assertEqual(response.status_code, 204)
        self.assertEqual(Invoice.objects.count(), 1)
