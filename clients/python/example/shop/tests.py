"""How an application tests its messaging. Run with `manage.py test shop`."""

from datetime import UTC, datetime

from django.test import TransactionTestCase

from sendoff.django import worker

from .models import Invoice, Order, Report, Shipment


# On MySQL and SQLite, barriers need committed data. On PostgreSQL, a TestCase would do.
class ShopTest(TransactionTestCase):
    def test_a_batch_is_invoiced_and_shipped(self) -> None:
        form = {"address": "1 Quay Street", "items": ["tent", "boat"]}
        self.client.post("/batches/monday", form, "application/json")

        self.assertEqual(worker.drain(), 3)
        shipment = Shipment.objects.get()
        self.assertEqual(shipment.address, "1 Quay Street")
        self.assertCountEqual(shipment.invoices, Invoice.objects.values_list("pk", flat=True))

    def test_the_report_on_monday_covers_the_weekend(self) -> None:
        self.client.post(
            "/batches/weekend", {"address": "1 Quay Street", "items": ["tent", "boat"]}, "application/json"
        )
        Order.objects.filter(item="tent").update(placed_at=datetime(2024, 1, 6, tzinfo=UTC))

        worker.run_tick("report", at=datetime(2024, 1, 8, 2, tzinfo=UTC))
        self.assertEqual(Report.objects.get().orders, 1)
