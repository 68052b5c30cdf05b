"""Databases on the servers that `./test clients` starts."""

import json
import os
import subprocess
from contextlib import ExitStack, closing, contextmanager
from urllib.parse import urlsplit
from uuid import uuid4

import django
import django.conf
import drivers
import pytest
from applications import Shop
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import sendoff
import sendoff.testing

os.environ["SENDOFF_WEBHOOK_SECRETS"] = "whsec_" + "eHh4" * 8
os.environ["SENDOFF_BINARY"] = os.environ["SENDOFF_TEST_BINARY"]
# These are for the Rust tests, and a worker would warn that they are not its settings.
for name in ("SENDOFF_BABELQUEUE_CONFORMANCE", "SENDOFF_FUZZ_RUNS", "SENDOFF_SIMULATION_SEEDS"):
    os.environ.pop(name, None)
django.conf.settings.configure(USE_TZ=True)
django.setup()

collect_ignore = (
    []
    if drivers.FULL
    else [
        "test_sqlalchemy.py",
        "test_outages.py",
        "test_forks.py",
        "test_app_servers.py",
        "test_restarts.py",
        "test_urls.py",
        "test_tls.py",
        "test_pytest_plugin.py",
        "test_like_a_request.py",
        "test_switchover.py",
    ]
)
if django.VERSION < (6, 0):
    collect_ignore.append("test_django_tasks.py")


class Store:
    def __init__(self, dialect, url, connection):
        self.dialect, self.url, self.connection = dialect, url, connection

    def query(self, sql):
        with closing(self.connection.cursor()) as cursor:
            cursor.execute(sql)
            return [tuple(row) for row in cursor.fetchall()] if cursor.description else []

    def reconnect(self):
        self.connection.close()
        self.connection = drivers.plain_connection(self.url)

    def prepare(self):
        self.run("migrate")
        self.query("CREATE TABLE effects (n integer)")
        return self

    @property
    def unfinished(self):
        """The outbox's messages and their deliveries, for a FROM clause."""
        columns = "body, CAST(quarantined_at AS CHAR) AS quarantined_at"
        tables = [f"SELECT {columns} FROM {self.table(name)}" for name in ("outbox", "outbox_delivery")]
        return f"({' UNION ALL '.join(tables)}) AS unfinished"

    def table(self, name):
        return f"sendoff.{name}" if self.dialect == "postgres" else f"sendoff_{name}"

    def effects(self):
        return sorted(n for (n,) in self.query("SELECT n FROM effects"))

    def command(self, *arguments):
        return [os.environ["SENDOFF_TEST_BINARY"], *arguments, "--store", self.url]

    def run(self, *arguments):
        done = subprocess.run(
            self.command(*arguments), check=False, capture_output=True, timeout=drivers.PATIENCE_SECONDS
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    def relay(self):
        """Empties the outbox with the real relay, and returns what it published."""
        lines = self.run("relay", "--once", "--to", "stdout:").split("\n")
        return [json.loads(line) for line in lines if line.startswith("{")]


def query(url, sql):
    """Uses a connection of its own."""
    with closing(drivers.plain_connection(url)) as connection:
        return Store(None, url, connection).query(sql)


@contextmanager
def empty_store(dialect, folder, server=None):
    name = f"python_{uuid4().hex}"
    with ExitStack() as stack:
        if dialect == "sqlite":
            url = f"sqlite:{folder / name}.db"
        else:
            server = server or os.environ[f"SENDOFF_TEST_{dialect.upper()}_URL"]
            query(server, f"CREATE DATABASE {name}" + (" CHARACTER SET utf8mb4" if dialect == "mysql" else ""))
            stack.callback(query, server, f"DROP DATABASE {name}" + (" WITH (FORCE)" if dialect == "postgres" else ""))
            url = urlsplit(server)._replace(path=f"/{name}").geturl()
        store = Store(dialect, url, drivers.plain_connection(url))
        stack.callback(lambda: store.connection.close())
        yield store


@pytest.fixture
def new_store(tmp_path):
    """Creates databases without tables."""
    with ExitStack() as stack:
        yield lambda dialect: stack.enter_context(empty_store(dialect, tmp_path))


@pytest.fixture(scope="session")
def stores(tmp_path_factory):
    with ExitStack() as stack:
        folder = tmp_path_factory.mktemp("stores")
        made = {name: stack.enter_context(empty_store(name, folder)) for name in ("postgres", "mysql", "sqlite")}
        for store in made.values():
            store.prepare()
        yield made


@pytest.fixture(params=drivers.ALL, ids=lambda driver: driver.name)
def driver(request):
    return request.param


@pytest.fixture
def store(stores, driver):
    store = stores[driver.dialect]
    sendoff.testing.reset(store.connection)
    store.query("DELETE FROM effects")
    return store


@pytest.fixture
def connect(driver, store, new_store):
    """Opens connections with the driver under test. They close before any new store is dropped."""
    with ExitStack() as stack:

        def open_connection(autocommit=False, url=store.url):
            connection = drivers.wait(driver.connect(url, autocommit))
            stack.callback(lambda: drivers.wait(getattr(connection, "ensure_closed", connection.close)()))
            return connection

        yield open_connection


@pytest.fixture
def connection(connect):
    return connect()


@pytest.fixture
def configure():
    before = vars(sendoff._settings.settings).copy()
    yield sendoff.configure
    sendoff.configure(**before)


@pytest.fixture
def shop(driver, new_store):
    with ExitStack() as stack:
        yield Shop(driver, new_store(driver.dialect).prepare(), stack)


@pytest.fixture
def spans(monkeypatch):
    """Sets up OpenTelemetry, and returns a function that lists the finished spans."""
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)
    return exporter.get_finished_spans


def pytest_terminal_summary(terminalreporter):
    """Prints the line that `./test` adds to its totals."""
    passed, failed, errors, skipped = (
        len(terminalreporter.stats.get(kind, [])) for kind in ("passed", "failed", "error", "skipped")
    )
    terminalreporter.write_line(f"test result: {passed} passed; {failed + errors} failed; {skipped} skipped")
