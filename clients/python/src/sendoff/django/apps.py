"""Migrates Sendoff's tables before the project's own migrations, which may send messages."""

from django.apps import AppConfig
from django.db import connections, router
from django.db.models.signals import pre_migrate

from .. import migrate


class SendoffConfig(AppConfig):
    name = "sendoff.django"
    label = "sendoff"

    def ready(self) -> None:
        # Unlike migration files, the signal also works in test runs that disable migrations.
        pre_migrate.connect(_migrate, sender=self)


def _migrate(using: str, **_: object) -> None:
    if router.allow_migrate(using, SendoffConfig.label):
        migrate(connections[using])
