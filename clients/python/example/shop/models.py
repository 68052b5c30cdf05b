"""Invoices, receipts, shipments and reports have no unique constraint: only the inbox prevents duplicates."""

from django.db import models


class Batch(models.Model):
    name = models.CharField(max_length=100, primary_key=True)


class Order(models.Model):
    batch = models.ForeignKey(Batch, on_delete=models.CASCADE)
    item = models.TextField()
    placed_at = models.DateTimeField(auto_now_add=True)


class Invoice(models.Model):
    order = models.ForeignKey(Order, on_delete=models.CASCADE)


class Receipt(models.Model):
    order = models.ForeignKey(Order, on_delete=models.CASCADE)


class Shipment(models.Model):
    batch = models.ForeignKey(Batch, on_delete=models.CASCADE)
    address = models.TextField()
    invoices = models.JSONField()


class Report(models.Model):
    since = models.DateTimeField()
    until = models.DateTimeField()
    orders = models.IntegerField()
