"""A worker whose way to PostgreSQL fails."""

import os
import select
import socket
import sys
import threading
from contextlib import ExitStack, nullcontext, suppress
from datetime import timedelta
from urllib.parse import urlsplit

import drivers
import pytest
from applications import DRIVERS, Application
from drivers import PATIENCE_SECONDS, add_effect, resolve, wait
from processes import QUICK, eventually, free_port, post, running
from test_shop import EXAMPLE, Shop

import sendoff

each_driver = pytest.mark.parametrize(
    "driver", [one for one in DRIVERS if one.dialect == "postgres"], ids=lambda driver: driver.name
)


def at_port(url, port):
    parts = urlsplit(url)
    return parts._replace(netloc=f"{parts.netloc.rpartition(':')[0]}:{port}").geturl()


class Proxy:
    """Goes silent on a connection that carries the word SILENCE, and keeps both of its sides open."""

    def __init__(self, url):
        self.server, self.sockets, self.is_down = (urlsplit(url).hostname, urlsplit(url).port), [], False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = at_port(url, self.listener.getsockname()[1])
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with suppress(OSError), self.listener:
            while client := self.listener.accept()[0]:
                if self.is_down:
                    client.close()
                    continue
                self.sockets += (pair := [client, socket.create_connection(self.server)])
                threading.Thread(target=self.forward, args=[pair], daemon=True).start()

    def forward(self, pair):
        with suppress(OSError):
            while data := (ready := select.select(pair, [], [])[0][0]).recv(65536):
                if b"SILENCE" in data:
                    return
                pair[ready is pair[0]].sendall(data)
        for one in pair:
            one.close()

    def drop(self):
        for one in list(self.sockets):
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def store(new_store, monkeypatch):
    for name, value in QUICK.items():
        monkeypatch.setenv(name, value)
    return new_store("postgres").prepare()


@pytest.fixture
def proxy(store):
    yield (proxy := Proxy(store.url))
    proxy.listener.shutdown(socket.SHUT_RDWR)
    proxy.drop()


def check_recovers(driver, store, url, trouble):
    """Calls `trouble` in the first delivery."""
    troubles, has_returned = [trouble], threading.Event()

    async def apply(connection, _):
        if troubles:
            try:
                await add_effect(driver, connection, 1)
                await resolve(troubles.pop()(connection))
            finally:
                has_returned.set()
        await add_effect(driver, connection, 2)

    with ExitStack() as stack:
        app = Application(driver, url, stack)
        worker = app.worker(store.url)
        worker.subscribe("s", "t", app.adapt(apply), timeout=timedelta(seconds=2))
        wait(worker.start())
        stack.callback(lambda: wait(worker.stop()))
        store.query("SELECT sendoff.send_json('t', '1')")
        eventually(lambda: not store.query(f"SELECT 1 FROM {store.unfinished}"))
        assert has_returned.wait(PATIENCE_SECONDS)
    assert store.effects() == [2]


@each_driver
def test_a_silent_proxy_keeps_neither_the_handler_nor_its_locks(driver, store, proxy):
    check_recovers(driver, store, proxy.url, lambda connection: driver.execute(connection, "SELECT 'SILENCE'"))


@each_driver
def test_every_connection_ends_as_at_a_restart(driver, store, proxy):
    check_recovers(driver, store, proxy.url, lambda _: proxy.drop())


def test_a_timeout_frees_the_only_connection_of_pgbouncer(store, tmp_path):
    port, driver = free_port(), drivers.DbApi("psycopg2", "postgres")
    target = " ".join(f"{name}={value}" for name, value in drivers.address(store.url, "dbname").items() if value)
    (tmp_path / "pgbouncer.ini").write_text(
        f"[databases]\n* = {target}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
    )
    with running(["pgbouncer", *["--user=nobody"] * (os.getuid() == 0), tmp_path / "pgbouncer.ini"], {}):
        check_recovers(
            driver, store, at_port(store.url, port), lambda given: driver.execute(given, "SELECT pg_sleep(600)")
        )


def test_the_servers_limits_are_local_and_never_looser(store):
    show, seen = (
        "SELECT current_setting('statement_timeout'), current_setting('idle_in_transaction_session_timeout')",
        [],
    )
    with drivers.plain_connection(store.url) as connection:
        connection.execute("SET statement_timeout = '50s'; SET idle_in_transaction_session_timeout = '1h'")
        worker = sendoff.Worker(lambda: nullcontext(connection), store=store.url)
        worker.subscribe("s", "t", lambda given, _: seen.append(given.execute(show).fetchone()))
        with worker:
            store.query("SELECT sendoff.send_json('t', '1')")
            eventually(lambda: seen)
        assert [*seen, connection.execute(show).fetchone()] == [("50s", "62s"), ("50s", "1h")]


def test_gunicorn_boots_during_an_outage(store, proxy):
    shop, proxy.is_down = Shop(store), True
    with shop.gunicorn(DATABASE_URL=proxy.url):
        eventually(lambda: post(shop.port, "/missing") == 404)
        proxy.is_down = False
        shop.order()
        shop.check_every_effect_is_applied_once()


@drivers.with_sqlalchemy_2
def test_uvicorn_boots_during_an_outage(store, proxy):
    port, proxy.is_down = free_port(), True
    store.query("CREATE TABLE invoices (item text)")
    command = [sys.executable, "-m", "uvicorn", "fastapi_app:app", "--port", str(port)]
    with running(command, {"DATABASE_URL": proxy.url.replace("postgres:", "postgresql+asyncpg:", 1)}, cwd=EXAMPLE):
        eventually(lambda: post(port, "/missing") == 404)
        proxy.is_down = False
        assert post(port, "/orders/tent") == 201
        assert eventually(lambda: store.query("SELECT item FROM invoices")) == [("tent",)]
