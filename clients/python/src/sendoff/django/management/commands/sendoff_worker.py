"""Runs the worker as a process of its own."""

from argparse import ArgumentParser
from typing import Any

from django.core.management import BaseCommand, CommandError

from ...._errors import SendoffError
from ... import worker


class Command(BaseCommand):
    help = "Runs the subscribers of all installed applications until SIGINT or SIGTERM."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--concurrency", type=int, help="The most handlers that run at once.")
        parser.add_argument("--database", dest="using", help="The alias of the database that has the outbox.")
        parser.add_argument("--listen", help="The address for health checks, metrics and the console.")

    def handle(self, **options: Any) -> None:
        for name in ("concurrency", "using", "listen"):
            if options[name] is not None:
                setattr(worker, name, options[name])
        try:
            worker.run()
        except SendoffError as error:
            raise CommandError(str(error)) from None
