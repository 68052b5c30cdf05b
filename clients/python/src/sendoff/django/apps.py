"""Migrates Sendoff's tables before the project's own migrations, which may send messages, and prepares SQLite."""

from typing import Any

from django import VERSION
from django.apps import AppConfig
from django.db import connections, router
from django.db.backends.signals import connection_created
from django.db.models.signals import pre_migrate

from .. import migrate


class SendoffConfig(AppConfig):
    name = "sendoff.django"
    label = "sendoff"

    def ready(self) -> None:
        # Unlike migration files, the signal also works in test runs that disable migrations.
        pre_migrate.connect(_migrate, sender=self)
        connection_created.connect(_begin_immediately)


def _migrate(using: str, **_: object) -> None:
    if router.allow_migrate(using, SendoffConfig.label):
        migrate(connections[using])


def _begin_immediately(connection: Any, **_: object) -> None:
    """A SQLite transaction that begins with a read cannot wait for the relay's writes: it fails at once."""
    is_unset = connection.vendor == "sqlite" and "transaction_mode" not in connection.settings_dict["OPTIONS"]
    if is_unset and router.allow_migrate(connection.alias, SendoffConfig.label):
        connection.transaction_mode = "IMMEDIATE"
        if VERSION < (5, 1):
            # These versions have no such setting.
            connection._start_transaction_under_autocommit = lambda: connection.cursor().execute("BEGIN IMMEDIATE")
