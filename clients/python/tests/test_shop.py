"""Runs the example shop and a relay, and kills both."""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import drivers
import pytest

EXAMPLE = Path(__file__).parents[1] / "example"
BATCHES, ITEMS = 4, 5


class Program:
    def __init__(self, command, **variables):
        self.lock = threading.Lock()
        self.start = lambda: subprocess.Popen(command, env=os.environ | variables)
        self.process, self.kills = self.start(), 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self.lock:
            self.start = lambda: self.process
        self.restart()

    def restart(self):
        with self.lock:
            self.process.kill()
            self.process.wait()
            self.process = self.start()
            self.kills += 1


def post(port, path, headers, body):
    """Returns the status, or 502 if the shop is down."""
    connection = HTTPConnection("127.0.0.1", port, timeout=drivers.PATIENCE_SECONDS)
    try:
        connection.request("POST", path, body, headers)
        return connection.getresponse().status
    except (OSError, HTTPException):
        return 502
    finally:
        connection.close()


class Proxy(BaseHTTPRequestHandler):
    """Kills at the worst moment: after the shop has committed, and before the relay has heard of it."""

    def do_POST(self):
        server = self.server
        body = self.rfile.read(int(self.headers["content-length"]))
        status = post(server.shop_port, self.path, dict(self.headers), body)
        if status == 204:
            with server.lock:
                server.accepted.append(self.headers["webhook-id"])
                nth = len(server.accepted)
            if victim := server.victims.pop(nth, None) or server.victims.pop(self.headers["sendoff-topic"], None):
                victim.restart()
                return
        self.send_response(status)
        self.end_headers()


def eventually(condition):
    deadline = time.monotonic() + drivers.PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@pytest.mark.parametrize("dialect", ["postgres", "mysql", "sqlite"] if drivers.FULL else ["postgres"])
def test_every_effect_is_applied_once_despite_kills(dialect, new_store):
    store, port = new_store(dialect), free_port()
    manage = [sys.executable, EXAMPLE / "manage.py"]
    subprocess.run([*manage, "migrate", "--run-syncdb"], env=os.environ | {"DATABASE_URL": store.url}, check=True)
    outbox = "sendoff.outbox" if dialect == "postgres" else "sendoff_outbox"

    with (
        ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy,
        Program([*manage, "runserver", "--noreload", str(port)], DATABASE_URL=store.url) as shop,
        Program(
            store.command("relay", "--to", f"http://127.0.0.1:{proxy.server_port}/messages"),
            SENDOFF_RELAY_LEASE="3s",
            SENDOFF_RELAY_PUBLISH_TIMEOUT="2s",
            SENDOFF_WEBHOOK_IN_FLIGHT="4",
        ) as relay,
    ):
        victims = {3: shop, 9: relay, "batches.done": shop}
        vars(proxy).update(shop_port=port, lock=threading.Lock(), accepted=[], victims=victims)
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            for batch in range(BATCHES):
                form = json.dumps({"address": f"{batch} Quay Street", "items": ["tent"] * ITEMS})
                eventually(lambda: post(port, f"/batches/{batch}", {}, form) in (200, 201))  # noqa: B023
            eventually(lambda: len(set(proxy.accepted)) == BATCHES * (ITEMS + 1))
            eventually(lambda: not store.query(f"SELECT 1 FROM {outbox}"))
        finally:
            proxy.shutdown()
        assert (shop.kills, relay.kills) == (2, 1)

    assert len(proxy.accepted) >= len(set(proxy.accepted)) + 3, "each kill causes a redelivery"
    orders = dict(store.query("SELECT id, batch_id FROM shop_order"))
    invoices = dict(store.query("SELECT id, order_id FROM shop_invoice"))
    assert len(orders) == BATCHES * ITEMS
    assert Counter(invoices.values()) == dict.fromkeys(orders, 1)
    shipments = sorted(store.query("SELECT batch_id, address, invoices FROM shop_shipment"))
    assert [row[:2] for row in shipments] == [(str(batch), f"{batch} Quay Street") for batch in range(BATCHES)]
    for batch, _, listed in shipments:
        listed = json.loads(listed) if isinstance(listed, str) else listed
        assert sorted(listed) == sorted(id for id, order in invoices.items() if orders[order] == batch)


def test_the_shops_own_test_passes_on_an_in_memory_database():
    command = [sys.executable, EXAMPLE / "manage.py", "test", "shop.tests.ShopTest"]
    subprocess.run(command, env=os.environ | {"DATABASE_URL": "sqlite::memory:"}, check=True)


def test_the_shop_has_at_most_15_lines_of_glue():
    files = [file for file in EXAMPLE.rglob("*.py") if file.name != "tests.py"]
    lines = [line for file in files for line in file.read_text().splitlines()]
    assert 0 < sum("sendoff" in line or "message." in line or "receive" in line for line in lines) <= 15
