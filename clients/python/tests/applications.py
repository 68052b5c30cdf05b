"""Each driver as an application sets it up: with its default settings, and with its pool if it has one."""

import asyncio
import importlib
import time
from contextlib import AsyncExitStack, closing, suppress
from datetime import timedelta
from urllib.parse import urlsplit

import django
import drivers
from drivers import address, resolve, wait
from processes import eventually

import sendoff.django
from sendoff._drivers import run
from sendoff._once import entering, entering_async

# Without those that differ only in settings.
DRIVERS = [one for one in drivers.ALL if one.mode not in ("raw", "client", "autocommit-option")]


class Application:
    def __init__(self, driver, url, stack):
        self.driver, self.url, self.stack = driver, url, stack
        self.pool_size = None
        self.connect = self._open()

    def run(self, coroutine):
        return wait(coroutine) if self.driver.is_async else run(coroutine)

    def adapt(self, apply):
        return apply if self.driver.is_async else lambda *given: run(apply(*given))

    def worker(self, store):
        if isinstance(self.driver, drivers.Django):
            return sendoff.django.Worker(self.url, store=store)
        return self.driver.module.Worker(self.connect, store=store)

    async def using(self, use):
        """Calls the coroutine function with a connection, as a request would."""
        async with AsyncExitStack() as stack:
            enter = entering_async(self.connect) if self.driver.is_async else entering(self.connect, "")
            return await use(await enter(stack))

    def execute(self, sql):
        async def use(connection):
            await resolve(self.driver.execute(connection, sql))
            if hasattr(connection, "commit"):
                await resolve(connection.commit())

        self.run(self.using(use))

    def drop_dead_connections(self):
        """By default, a pool finds a dead connection only when a request fails on it."""
        for _ in range(self.pool_size or 1):
            with suppress(Exception):
                self.execute("DELETE FROM effects WHERE n < 0")

    def _own(self, make, size, *closing_methods):
        async def on_loop():
            return await resolve(make())

        async def end():
            for name in closing_methods or ["close"]:
                await resolve(getattr(pool, name)())

        pool, self.pool_size = self.run(on_loop()), size
        self.stack.callback(lambda: self.run(end()))
        return pool

    def _open(self):
        driver, url = self.driver, self.url
        if isinstance(driver, drivers.Django):
            return self._open_django()
        if isinstance(driver, drivers.SqlAlchemy):
            return self._open_sqlalchemy()
        module = importlib.import_module(driver.package)
        match driver.package:
            case "psycopg" if drivers.FULL:
                from psycopg_pool import AsyncConnectionPool, ConnectionPool

                pool = self._own(
                    lambda: (AsyncConnectionPool if driver.is_async else ConnectionPool)(url, open=False), 4
                )
                wait(pool.open())
                return pool.connection
            case "psycopg" | "psycopg2":
                return lambda: closing(module.connect(url))
            case "asyncpg":
                return self._own(lambda: module.create_pool(url), 10).acquire
            case "aiomysql":
                # `clear` would write to a connection that the worker's stop has cut.
                pool = self._own(lambda: module.create_pool(**address(url, "db")), 10, "terminate", "wait_closed")
                return pool.acquire
            case "sqlite3":
                # The one exception: by default, no other thread may roll back at a timeout.
                return lambda: closing(module.connect(urlsplit(url).path, check_same_thread=False))
            case "aiosqlite":
                return lambda: module.connect(urlsplit(url).path)
            case _:
                return lambda: module.connect(**address(url))

    def _open_django(self):
        connection = self.driver.connect(self.url)
        connection.settings_dict["OPTIONS"] = {}
        if self.driver.dialect == "postgres" and drivers.FULL and django.VERSION >= (5, 1):
            connection.settings_dict["OPTIONS"] = {"pool": True}
            self._own(lambda: connection, 4, "close_pool")
        return lambda: closing(django.db.connections[self.url])

    def _open_sqlalchemy(self):
        from sqlalchemy.ext.asyncio import AsyncSession
        from sqlalchemy.orm import Session, sessionmaker

        driver = self.driver
        # As above. Later versions set it themselves.
        is_bound_to_thread = driver.scheme == "sqlite" and drivers.SQLALCHEMY_1
        options = {"connect_args": {"check_same_thread": False}} if is_bound_to_thread else {}
        engine = self._own(lambda: driver.engine(self.url, **options), 15, "dispose")
        return (
            sessionmaker(engine, class_=AsyncSession if driver.is_async else Session)
            if driver.session
            else engine.connect
        )


class Shop(Application):
    def __init__(self, driver, store, stack):
        super().__init__(driver, store.url, stack)
        self.store, self.own = store, self.worker(None if self.pool_size else store.url)
        stack.callback(lambda: wait(self.own.stop(timedelta(0))))

    def handler(self, apply):
        return apply if self.driver.is_async else lambda db, message, context: self.run(apply(db, message, context))

    def subscribe(self, name, topic, apply, **options):
        self.own.subscribe(name, topic, self.handler(apply), **options)

    def send(self, topic, *ids, **options):
        self.store.query("BEGIN")
        sendoff.send_all(self.store.connection, [{"topic": topic, "id": id, **options} for id in ids])
        self.store.query("COMMIT")

    async def write(self, connection, n, succeeds=True):
        await resolve(self.driver.execute(connection, f"INSERT INTO effects VALUES ({n})"))
        assert succeeds

    async def complete(self, context, n, succeeds=True):
        await resolve(context.transaction(self.adapt(lambda connection: self.write(connection, n, succeeds))))

    async def until(self, condition):
        while not condition():
            await resolve((asyncio if self.driver.is_async else time).sleep(0.05))

    def left(self, rows):
        eventually(lambda: len(self.store.query(f"SELECT 1 FROM {self.store.unfinished}")) == rows)
