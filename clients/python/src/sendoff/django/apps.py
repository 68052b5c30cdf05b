"""Connects Sendoff's tables to Django's migrations and test runs, and prepares SQLite."""

import sys
from typing import Any

from django import VERSION
from django.apps import AppConfig
from django.db import connections, router
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate

from .. import migrate
from .._drivers import blocking, database
from .._schema import has_table
from .._testing import reset


class SendoffConfig(AppConfig):
    name = "sendoff.django"
    label = "sendoff"

    def ready(self) -> None:
        # The project's own migrations may send messages.
        # Unlike migration files, the signal also works in test runs that disable migrations.
        pre_migrate.connect(_migrate, sender=self)
        post_migrate.connect(_flush_after_test, sender=self)
        connection_created.connect(_begin_immediately)


def _migrate(using: str, **_: object) -> None:
    if router.allow_migrate(using, SendoffConfig.label):
        migrate(connections[using])


def _flush_after_test(using: str, **details: object) -> None:
    """A TransactionTestCase ends with the command `flush`, which empties only the tables of models."""
    is_flush = "plan" not in details
    # Unlike `mail.outbox`, this exists only after `setup_test_environment`.
    is_test_run = hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")
    if is_flush and is_test_run and router.allow_migrate(using, SendoffConfig.label):
        blocking(_reset_if_migrated)(connections[using])


async def _reset_if_migrated(connection: Any) -> None:
    db = await database(connection)
    if await has_table(db, db.name("outbox")):
        await reset(connection)


def _begin_immediately(connection: Any, **_: object) -> None:
    """A SQLite transaction that begins with a read cannot wait for the relay's writes: it fails at once."""
    is_unset = connection.vendor == "sqlite" and "transaction_mode" not in connection.settings_dict["OPTIONS"]
    if is_unset and router.allow_migrate(connection.alias, SendoffConfig.label):
        connection.transaction_mode = "IMMEDIATE"
        if VERSION < (5, 1):
            # These versions have no such setting.
            connection._start_transaction_under_autocommit = lambda: connection.cursor().execute("BEGIN IMMEDIATE")
