"""A new Django project, as `startproject` configures it."""

import pkgutil
import subprocess
import sys
from datetime import timedelta
from importlib.resources import files

import drivers
import pytest
from asgiref.sync import sync_to_async
from django.core.handlers.base import BaseHandler
from django.db import IntegrityError, connections, transaction
from django.test import RequestFactory, override_settings
from django.test.runner import DiscoverRunner
from django.urls import get_script_prefix
from django.utils import timezone, translation
from processes import eventually, running

import sendoff
import sendoff.django.migrations

SETTINGS = """
SECRET_KEY = "test"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": %r}}
INSTALLED_APPS = ["sendoff.django", "app"]
"""
SUBSCRIBERS = """
from django.db import transaction
from sendoff.django import worker

@worker.subscribe("s", "t")
def apply(connection, message):
    transaction.on_commit(lambda: print(connection.transaction_mode, connection.in_atomic_block, flush=True))
"""


def test_migrate_check_and_the_worker_command(new_store, tmp_path):
    store = new_store("sqlite")
    (tmp_path / "conf.py").write_text(SETTINGS % store.url.removeprefix("sqlite:"))
    (tmp_path / "app").mkdir()
    (tmp_path / "app/subscribers.py").write_text(SUBSCRIBERS)

    def manage(*arguments, **options):
        command = [sys.executable, "-m", "django", *arguments]
        return running(command, {"DJANGO_SETTINGS_MODULE": "conf"}, cwd=tmp_path, **options)

    for arguments, status in [(["migrate", "--check"], 1), (["migrate"], 0), (["migrate", "--check"], 0)]:
        with manage(*arguments) as process:
            assert process.wait(drivers.PATIENCE_SECONDS) == status
    store.query("INSERT INTO sendoff_outbox (id, source, topic) VALUES ('1', 'test', 't')")
    with manage("sendoff_worker", "--concurrency=1", stdout=subprocess.PIPE) as process:
        eventually(lambda: not store.query(f"SELECT 1 FROM {store.unfinished}"))
        process.terminate()
        assert (process.communicate(timeout=drivers.PATIENCE_SECONDS)[0], process.returncode) == (
            b"IMMEDIATE False\n",
            0,
        )


def test_the_last_migration_names_the_current_schema():
    def version(dialect):
        return max(int(file.name[:-4]) for file in (files("sendoff") / "sql" / dialect).iterdir() if file.is_file())

    last = max(module.name for module in pkgutil.iter_modules(sendoff.django.migrations.__path__))
    expected = "_".join(f"{dialect}_{version(dialect)}" for dialect in ("postgres", "mysql", "sqlite"))
    assert last[5:] == expected, "add an empty migration that depends on the last one"


@drivers.slow
def test_the_worker_replaces_a_stale_connection(new_store):
    store = new_store("postgres").prepare()
    connection = drivers.Django("django", "postgres").connect(store.url)
    connections.settings[connection.alias].update(CONN_MAX_AGE=None, CONN_HEALTH_CHECKS=True)
    worker, sessions = sendoff.django.Worker(connection.alias, concurrency=1), []

    @worker.subscribe("stale", "stale", attempts_max=1)
    def apply(connection, message):
        sessions.append(connection.connection.info.backend_pid)

    with worker:
        for _ in range(2):
            with transaction.atomic(connection.alias):
                sendoff.send(connection, "stale")
            eventually(lambda: not store.query(f"SELECT 1 FROM {store.unfinished}"))
            store.query(f"SELECT pg_terminate_backend({sessions[-1]}, 60000)")
    connection.close()
    assert len(set(sessions)) == 2


def test_a_handlers_time_zone_and_language_reach_no_other(new_store):
    connection = drivers.Django("django", "sqlite").connect(new_store("sqlite").prepare().url)
    worker, seen = sendoff.django.Worker(connection.alias), []

    def look():
        seen.append((timezone.get_current_timezone_name(), translation.get_language()))

    worker.subscribe("s", "t", lambda *_: (look(), timezone.activate("Asia/Tokyo"), translation.activate("ja")))
    with transaction.atomic(connection.alias):
        sendoff.send_all(connection, [{"topic": "t"}] * 2)
    worker.drain()
    look()
    assert seen == [("America/Chicago", "en-us")] * 3


def test_an_asynchronous_subscriber_runs_in_the_transaction(new_store):
    store = new_store("sqlite").prepare()
    connection = drivers.Django("django", "sqlite").connect(store.url)
    worker = sendoff.django.Worker(connection.alias)

    @sync_to_async
    def write(n):
        connections[store.url].cursor().execute("INSERT INTO effects VALUES (%s)", [n])

    @worker.subscribe("s", "t", backoff_first=timedelta(milliseconds=1))
    async def apply(_, message, context):
        await write(context.attempt)
        assert sendoff.Context.current().attempt > 1

    sendoff.send_in_own_transaction(connection, "t")
    with pytest.raises(AssertionError):
        worker.drain()
    with worker:
        assert eventually(store.effects) == [2]


def test_a_view_commits_other_atomic_databases_before_the_inbox(new_store, monkeypatch):
    store, second = new_store("sqlite").prepare(), new_store("sqlite")
    second.query("CREATE TABLE staff (id integer PRIMARY KEY, boss REFERENCES staff DEFERRABLE INITIALLY DEFERRED)")
    own, other = (drivers.Django("django", "sqlite").connect(one.url) for one in (store, second))
    monkeypatch.setitem(other.settings_dict, "ATOMIC_REQUESTS", True)

    @sendoff.django.handler("billing", using=own.alias)
    def view(*_):
        other.cursor().execute("INSERT INTO staff VALUES (1, 1)")
        other.cursor().execute("INSERT INTO staff VALUES (2, 3)")

    headers, body = sendoff.testing.delivery("t")
    with pytest.raises(IntegrityError):
        BaseHandler().make_view_atomic(view)(RequestFactory().post("/", body, "text/plain", headers=headers))
    assert store.query("SELECT 1 FROM sendoff_inbox") == second.query("SELECT 1 FROM staff") == []


def test_a_refused_durable_block_names_the_remedy(new_store):
    connection = drivers.Django("django", "sqlite").connect(new_store("sqlite").prepare().url)
    sendoff.send_in_own_transaction(connection, "t")

    def drain(**options):
        worker = sendoff.django.Worker(connection.alias)
        worker.subscribe("s", "t", transaction.atomic(connection.alias, durable=True)(lambda *_: None), **options)
        return worker.drain()

    with pytest.raises(RuntimeError, match="durable atomic block.*transaction=False"):
        drain()
    assert drain(transaction=False) == 1


def test_loading_tests_starts_no_worker_on_the_real_database(new_store, tmp_path, monkeypatch, caplog):
    connection = drivers.Django("django", "sqlite").connect(new_store("sqlite").prepare().url)
    worker = sendoff.django.Worker(connection.alias)
    worker.subscribe("s", "t", lambda *_: None)
    monkeypatch.setattr(sendoff.django, "worker", worker)
    (tmp_path / "like_wsgi.py").write_text("from sendoff.django import worker\nworker.start()")
    monkeypatch.syspath_prepend(tmp_path)

    try:
        DiscoverRunner().build_suite(["like_wsgi"])
        assert not worker.running
        assert "the worker does not start" in caplog.text
    finally:
        worker.stop()


@drivers.slow
@pytest.mark.parametrize("ending", ["returns", "raises"])
@pytest.mark.parametrize("place", ["transaction", "no transaction", "context"])
def test_an_atomic_block_that_is_left_open_fails_only_its_attempt(new_store, place, ending):
    store = new_store("postgres").prepare()
    connection = drivers.Django("django", "postgres").connect(store.url)
    worker = sendoff.django.Worker(connection.alias, concurrency=1)
    options = {"transaction": place == "transaction", "attempts_max": 2, "backoff_first": timedelta(milliseconds=1)}

    def write(db):
        attempt = sendoff.Context.current().attempt
        if attempt == 1:
            # A subclass of Atomic does this if it fails to take a lock in `__enter__`.
            transaction.atomic(db.alias).__enter__()
        db.cursor().execute("INSERT INTO effects VALUES (%s)", [attempt])
        if attempt == 1 and ending == "raises":
            raise TimeoutError

    @worker.subscribe("s", "t", **options)
    def apply(db, _, context):
        return context.transaction(write) if place == "context" else write(db)

    id = sendoff.send_in_own_transaction(connection, "t")
    with worker:
        eventually(lambda: sendoff.message_status(connection, id).state in ("handled", "quarantined"))
    assert (sendoff.message_status(connection, id).state, store.effects()) == ("handled", [2])
    connection.close()


@drivers.slow
@override_settings(FORCE_SCRIPT_NAME="/shop")
def test_a_handler_has_the_sites_script_prefix(new_store):
    connection = drivers.Django("django", "sqlite").connect(new_store("sqlite").prepare().url)
    worker = sendoff.django.Worker(connection.alias)
    prefixes = []
    for name, has_transaction in {"write": True, "call": False}.items():
        worker.subscribe(name, "t", lambda *_: prefixes.append(get_script_prefix()), transaction=has_transaction)

    sendoff.send_in_own_transaction(connection, "t")
    with worker:
        eventually(lambda: len(prefixes) == 2)
    assert prefixes == ["/shop/", "/shop/"]
