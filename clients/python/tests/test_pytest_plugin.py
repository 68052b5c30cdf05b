"""Applications' test suites, each in a process of its own."""

import os
import subprocess
import sys

import drivers

DJANGO_SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
# Without any model, Django flushes nothing.
INSTALLED_APPS = ["sendoff.django", "django.contrib.contenttypes"]
USE_TZ = True
"""
DJANGO = """
import pytest, sendoff.django, sendoff.testing
from django.core.management import call_command
from django.db import connection
from django.test.utils import setup_test_environment, teardown_test_environment

sendoff.django.worker.subscribe("s", "t", lambda *_: None)
# An import of wsgi.py would do this.
sendoff.django.worker.start()

def test_collection_starts_no_worker():
    assert not sendoff.django.worker.running

def test_the_fixture_needs_no_setup(sendoff_outbox):
    sendoff.send(connection, "t")
    assert len(sendoff_outbox.sent("t")) == sendoff_outbox.drain() == 1

@pytest.mark.parametrize("run", [1, 2])
def test_only_the_flush_of_a_test_run_deletes_messages(transactional_db, run):
    sendoff.send_in_own_transaction(connection, "t", id="same")
    call_command("migrate")
    teardown_test_environment()
    call_command("flush", interactive=False)
    setup_test_environment()
    assert len(sendoff.testing.sent(connection)) == 1
"""
ASYNCHRONOUS = """
import asyncpg, pytest, sendoff

@pytest.fixture
def anyio_backend():
    return "asyncio"

@pytest.fixture
def sendoff_worker():
    worker = sendoff.aio.Worker(pytest.fail)
    worker.subscribe("s", "t", lambda *_: None)
    return worker

@pytest.fixture
async def sendoff_connection():
    connection = await asyncpg.connect(%r)
    yield connection
    await connection.close()

@pytest.mark.anyio
@pytest.mark.parametrize("run", [1, 2])
async def test_each_test_starts_empty(sendoff_aio_outbox, sendoff_connection, run):
    async with sendoff_connection.transaction():
        await sendoff.aio.send(sendoff_connection, "t", id="same")
    assert len(await sendoff_aio_outbox.sent()) == await sendoff_aio_outbox.drain() == 1
"""


def run_suite(folder, source, *options, python=sys.executable):
    (folder / "conftest.py").write_text('pytest_plugins = ["sendoff.pytest_plugin"]')
    (folder / "test_app.py").write_text(source)
    command = [python, "-m", "pytest", *options]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, check=False, timeout=drivers.PATIENCE_SECONDS
    )
    print(done.stdout, done.stderr)
    return done


def test_with_pytest_django(tmp_path):
    (tmp_path / "conf.py").write_text(DJANGO_SETTINGS)
    python = os.environ["SENDOFF_TEST_TOOLS"] + "/pytest-django/bin/python"
    assert run_suite(tmp_path, DJANGO, "--ds=conf", python=python).returncode == 0


def test_with_an_asynchronous_connection(tmp_path, new_store):
    assert run_suite(tmp_path, ASYNCHRONOUS % new_store("postgres").prepare().url).returncode == 0


def test_a_missing_fixture_is_named(tmp_path):
    done = run_suite(tmp_path, "def test(sendoff_outbox): pass")
    assert "define the fixture sendoff_worker" in done.stdout
