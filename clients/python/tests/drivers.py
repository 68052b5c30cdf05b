"""Every supported driver behind one blocking interface, so that each test is written once."""

import asyncio
import importlib
import inspect
import itertools
import json
import os
import sqlite3
import threading
import time
from base64 import b64encode
from contextlib import contextmanager, nullcontext
from importlib.metadata import version
from queue import SimpleQueue
from types import SimpleNamespace
from unittest.mock import patch
from urllib.parse import unquote, urlsplit

import sendoff
import sendoff.aio.testing
import sendoff.testing
from sendoff._claims import Claims, check_claims
from sendoff._drivers import Database

FULL = bool(os.environ.get("SENDOFF_TEST_FULL"))
PATIENCE_SECONDS = 120
SQLALCHEMY_1 = FULL and version("SQLAlchemy").startswith("1.")

_MADE_UP_SEQS = itertools.count(-1, -1)
_loop = asyncio.new_event_loop()
threading.Thread(target=_loop.run_forever, daemon=True).start()


def slow(test):
    """Leaves a test to the full run."""
    return test if FULL else None


def with_sqlalchemy_2(test):
    """Leaves a test to the run with the newest drivers."""
    return None if SQLALCHEMY_1 else test


def group(*errors):
    return ExceptionGroup("all", errors)


async def resolve(value):
    return await value if inspect.isawaitable(value) else value


def wait(value):
    if not inspect.isawaitable(value):
        return value
    return asyncio.run_coroutine_threadsafe(resolve(value), _loop).result(PATIENCE_SECONDS)


class Blocking:
    """A module whose functions wait for their results."""

    def __init__(self, module):
        self.module = module

    def __getattr__(self, name):
        found = getattr(self.module, name)
        return Blocking(found) if inspect.ismodule(found) else lambda *args, **kwargs: wait(found(*args, **kwargs))


def address(url, database="database"):
    parts = urlsplit(url)
    account = {"user": unquote(parts.username), "password": unquote(parts.password or "")}
    return {"host": parts.hostname, "port": parts.port, database: parts.path[1:], **account}


class DbApi:
    """Where a driver allows it, connections return rows as dicts, which the client must cope with."""

    def __init__(self, name, dialect, is_async=False):
        self.name, self.dialect, self.is_async = name, dialect, is_async
        self.package, _, self.mode = name.partition("-")
        self.module = sendoff.aio if is_async else sendoff
        self.api = Blocking(self.module)

    def connect(self, url, autocommit=False):
        module = importlib.import_module(self.package)
        match self.package:
            case "psycopg":
                kind = module.AsyncConnection if self.is_async else module.Connection
                cursor = {"raw": module.RawCursor, "client": module.ClientCursor}.get(self.mode)
                return kind.connect(url, autocommit=autocommit, row_factory=module.rows.dict_row, cursor_factory=cursor)
            case "psycopg2":
                extras = importlib.import_module("psycopg2.extras")
                connection = module.connect(url, cursor_factory=extras.RealDictCursor)
                connection.autocommit = autocommit
                return connection
            case "pg8000":
                connection = module.connect(**address(url))
                connection.autocommit = autocommit
                return connection
            case "pymysql":
                options = {"cursorclass": module.cursors.DictCursor, "charset": "latin1"}
                return module.connect(**address(url), autocommit=autocommit, **options)
            case "sqlite3" | "aiosqlite":
                options = {"autocommit": autocommit} if self.mode else {"isolation_level": None if autocommit else ""}
                options["check_same_thread"] = False
                return module.connect(urlsplit(url).path, timeout=PATIENCE_SECONDS, **options)
            case "aiomysql":
                return module.connect(**address(url, "db"), autocommit=autocommit)
            case _:
                return module.connect(**address(url), autocommit=autocommit)

    def execute(self, connection, sql):
        if not self.is_async:
            return connection.cursor().execute(sql)

        async def run():
            await (await resolve(connection.cursor())).execute(sql)

        return run()

    @contextmanager
    def transaction(self, connection):
        try:
            yield
        except BaseException:
            wait(connection.rollback())
            raise
        wait(connection.commit())


class Asyncpg(DbApi):
    async def connect(self, url, autocommit=False):
        connection = await importlib.import_module("asyncpg").connect(url)
        # Most applications register a JSON codec, which must not encode the client's JSON again.
        await connection.set_type_codec("jsonb", encoder=repr, decoder=repr, schema="pg_catalog")
        return connection

    def execute(self, connection, sql):
        return connection.execute(sql)

    @contextmanager
    def transaction(self, connection):
        transaction = connection.transaction()
        wait(transaction.start())
        with super().transaction(transaction):
            yield


class SqlAlchemy(DbApi):
    def __init__(self, scheme, dialect, is_async=False, session=True):
        super().__init__(f"sqlalchemy-{'session' if session else 'connection'}-{scheme}", dialect, is_async)
        self.scheme, self.session = scheme, session

    def engine(self, url, **options):
        from sqlalchemy import create_engine
        from sqlalchemy.ext.asyncio import create_async_engine

        url = self.scheme + (":///" if self.dialect == "sqlite" else ":") + url.partition(":")[2]
        return (create_async_engine if self.is_async else create_engine)(url, **options)

    def connect(self, url, autocommit=False):
        from sqlalchemy.ext.asyncio import AsyncSession
        from sqlalchemy.orm import Session
        from sqlalchemy.pool import NullPool

        options = {"isolation_level": "AUTOCOMMIT"} if autocommit else {}
        if self.dialect == "sqlite":
            options["connect_args"] = {"timeout": PATIENCE_SECONDS}
        engine = self.engine(url, poolclass=NullPool, future=True, **options)
        if self.session:
            return AsyncSession(engine) if self.is_async else Session(engine)
        return engine.connect()

    def execute(self, connection, sql):
        from sqlalchemy import text

        return connection.execute(text(sql))


class Django(DbApi):
    def connect(self, url, autocommit=False):
        from django.db import connections

        if self.dialect == "sqlite":
            fields = {"NAME": urlsplit(url).path, "OPTIONS": {"timeout": PATIENCE_SECONDS}}
        else:
            fields = {name.upper(): value for name, value in address(url, "name").items()}
        engine = {"postgres": "postgresql", "mysql": "mysql", "sqlite": "sqlite3"}[self.dialect]
        database = {"default": {"ENGINE": f"django.db.backends.{engine}", **fields}}
        connections.settings[url] = connections.configure_settings(database)["default"]
        return connections[url]

    def transaction(self, connection):
        from django.db.transaction import atomic

        return atomic(using=connection.alias)


def handler(driver, url, apply, autocommit=False):
    """Wraps the coroutine function `apply` as an application on this driver would."""

    def connect():
        connection = driver.connect(url, autocommit)
        return nullcontext(connection) if isinstance(driver, Django) else connection

    wrapped = apply if driver.is_async else lambda *arguments: sendoff._drivers.run(apply(*arguments))
    handle = driver.module.handler("billing", connect)(wrapped)
    return lambda *request: wait(handle(*request))


def subscribe(worker, name, topics, apply, **options):
    """Subscribes the coroutine function `apply` to either kind of worker."""
    is_async = isinstance(worker, sendoff.aio.Worker)
    wrapped = apply if is_async else lambda *arguments: sendoff._drivers.run(apply(*arguments))
    worker.subscribe(name, topics, wrapped, **options)


async def add_effect(driver, connection, n):
    await resolve(driver.execute(connection, f"INSERT INTO effects VALUES ({n})"))


async def is_serializable(connection, url, table):
    """The table needs a row."""
    db = await sendoff._drivers.database(connection)
    if db.dialect == "postgres":
        return await db.query("SELECT current_setting('transaction_isolation')") == [("serializable",)]
    # MySQL's variable shows only the session's level. At SERIALIZABLE, a plain read locks its rows.
    await db.query(f"SELECT * FROM {table}")
    with plain_connection(url) as other:
        return other.cursor().execute(f"SELECT * FROM {table} FOR UPDATE SKIP LOCKED") == 0


def deliver_together(worker, subscriber, bodies):
    """Delivers JSON bodies by their ids, and returns the outcome. Which ones the relay batches depends on timing."""
    fields = {"source": "app", "topic": "t", "key": None, "headers": {}, "sent_at_us": time.time_ns() // 1000}
    fields |= {"claim": 1, "attempt": 1, "last_attempt": False}
    messages = [
        {"id": id, "seq": next(_MADE_UP_SEQS), "body": b64encode(json.dumps(body).encode()), **fields}
        for id, body in bodies.items()
    ]
    line = {"type": "deliver", "id": 0, "subscriber": subscriber, "consumer": subscriber, "messages": messages}
    answers = SimpleQueue()

    with patch("sendoff._once.check_claims", _check_stored), patch("sendoff._guard.check_claims", _check_stored):
        worker._relay._receive(SimpleNamespace(send=answers.put), line)
        return answers.get(timeout=PATIENCE_SECONDS)["outcome"]


async def _check_stored(db: Database, claims: Claims, after: str = "") -> None:
    """Checks only the relay's claims, because a made-up delivery has no row."""
    await check_claims(db, [(seq, token) for seq, token in claims if seq >= 0], after)


def after_commit(connection, callback):
    if hasattr(connection, "on_commit"):
        return connection.on_commit(callback)
    session = getattr(connection, "sync_session", connection)
    importlib.import_module("sqlalchemy.event").listen(session, "after_commit", lambda _: callback(), once=True)


def plain_connection(url):
    """An autocommit connection, for setting up and checking."""
    if url.startswith("sqlite:"):
        return sqlite3.connect(urlsplit(url).path, isolation_level=None, timeout=PATIENCE_SECONDS)
    if url.startswith("mysql:"):
        return importlib.import_module("pymysql").connect(**address(url), autocommit=True)
    return importlib.import_module("psycopg").connect(url, autocommit=True)


PLAIN = [DbApi("psycopg", "postgres"), DbApi("pymysql", "mysql"), DbApi("sqlite3", "sqlite")]
OTHERS = [
    DbApi("psycopg-raw", "postgres"),
    DbApi("psycopg-client", "postgres"),
    DbApi("psycopg2", "postgres"),
    DbApi("pg8000", "postgres"),
    DbApi("MySQLdb", "mysql"),
    DbApi("mysql.connector", "mysql"),
    DbApi("psycopg-async", "postgres", is_async=True),
    DbApi("aiomysql", "mysql", is_async=True),
    DbApi("aiosqlite", "sqlite", is_async=True),
    Asyncpg("asyncpg", "postgres", is_async=True),
    SqlAlchemy("postgresql+psycopg2" if SQLALCHEMY_1 else "postgresql+psycopg", "postgres"),
    SqlAlchemy("postgresql+psycopg2", "postgres", session=False),
    SqlAlchemy("mysql+pymysql", "mysql"),
    SqlAlchemy("sqlite", "sqlite"),
    SqlAlchemy("postgresql+asyncpg", "postgres", is_async=True),
    SqlAlchemy(
        f"postgresql+{'asyncpg' if SQLALCHEMY_1 else 'psycopg_async'}", "postgres", is_async=True, session=False
    ),
    SqlAlchemy("mysql+aiomysql", "mysql", is_async=True),
    SqlAlchemy("sqlite+aiosqlite", "sqlite", is_async=True),
    Django("django-postgres", "postgres"),
    Django("django-mysql", "mysql"),
    Django("django-sqlite", "sqlite"),
    DbApi("sqlite3-autocommit-option", "sqlite"),
    DbApi("aiosqlite-autocommit-option", "sqlite", True),
]
ALL = PLAIN + OTHERS if FULL else PLAIN
