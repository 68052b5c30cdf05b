"""Runs the example shop, and kills each of its two processes."""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import drivers
import pytest
from processes import command_line, eventually, free_port, post, relays, running

EXAMPLE = Path(__file__).parents[1] / "example"
MANAGE = [sys.executable, EXAMPLE / "manage.py"]
ITEMS = 40
DIALECTS = ["postgres", "mysql", "sqlite"]


class Shop:
    def __init__(self, store):
        self.store, self.port, self.batches = store, free_port(), 0
        self.variables = {"DATABASE_URL": store.url, "DJANGO_SETTINGS_MODULE": "shop.settings"}
        assert self.manage("migrate", "--run-syncdb") == 0

    def manage(self, *arguments):
        return subprocess.call([*MANAGE, *arguments], env=os.environ | self.variables, timeout=drivers.PATIENCE_SECONDS)

    def serve(self):
        return running([*MANAGE, "runserver", "--noreload", str(self.port)], self.variables)

    def gunicorn(self, *options, **variables):
        command = [
            sys.executable,
            "-m",
            "gunicorn",
            "shop.wsgi",
            "--no-control-socket",
            f"--bind=127.0.0.1:{self.port}",
        ]
        return running([*command, *options], self.variables | variables, cwd=EXAMPLE)

    def order(self):
        """Returns once the first of the batch's orders is invoiced."""
        form = json.dumps({"address": f"{self.batches} Quay Street", "items": ["tent"] * ITEMS})
        eventually(lambda: post(self.port, f"/batches/{self.batches}", form) in (200, 201))
        invoiced = "SELECT 1 FROM shop_invoice i JOIN shop_order o ON o.id = i.order_id WHERE o.batch_id"
        eventually(lambda: self.store.query(f"{invoiced} = '{self.batches}'"))
        self.batches += 1

    def check_every_effect_is_applied_once(self):
        query = self.store.query
        eventually(lambda: not query(f"SELECT 1 FROM {self.store.unfinished}"))
        orders = dict(query("SELECT id, batch_id FROM shop_order"))
        invoices = dict(query("SELECT id, order_id FROM shop_invoice"))
        assert len(orders) == self.batches * ITEMS
        assert Counter(invoices.values()) == dict.fromkeys(orders, 1)
        shipments = sorted(query("SELECT batch_id, address, invoices FROM shop_shipment"))
        assert [row[:2] for row in shipments] == [(str(batch), f"{batch} Quay Street") for batch in range(self.batches)]
        for batch, _, listed in shipments:
            listed = json.loads(listed) if isinstance(listed, str) else listed
            assert sorted(listed) == sorted(id for id, order in invoices.items() if orders[order] == batch)


class Mail(BaseHTTPRequestHandler):
    """It is slow and takes 30 mails a second. It also fails for its first minute."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(0.2)
        now, mailed = time.monotonic(), self.server.mailed
        is_limited = sum(at > now - 1 for at in list(mailed.values())) >= 30
        status = 503 if now < self.server.up_at else 429 if is_limited else 204
        if status == 204:
            mailed[self.headers["Idempotency-Key"]] = now
        self.send_response_only(status)
        self.send_header("Retry-After", "1")
        self.end_headers()


@pytest.fixture
def mail():
    with ThreadingHTTPServer(("127.0.0.1", 0), Mail) as server:
        server.socket.listen(100)
        server.mailed, server.up_at = {}, time.monotonic() + 60
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@drivers.slow
@pytest.mark.parametrize("dialect", DIALECTS)
def test_every_effect_is_applied_once_despite_kills(dialect, new_store, mail):
    shop = Shop(new_store(dialect))
    shop.variables["MAIL_URL"] = f"http://127.0.0.1:{mail.server_port}/"
    with shop.serve() as app:
        [relay] = eventually(lambda: relays(app.pid))
        shop.order()
        os.kill(relay, signal.SIGKILL)
        [relay] = eventually(lambda: set(relays(app.pid)) - {relay})
        shop.order()
        app.kill()
        eventually(lambda: not command_line(relay))
    with shop.serve():
        shop.order()
        time.sleep(max(0, mail.up_at - time.monotonic()))
        eventually(lambda: len(mail.mailed) > ITEMS)
        shop.check_every_effect_is_applied_once()
    receipts = shop.store.query("SELECT order_id FROM shop_receipt")
    assert len(receipts) == len(set(receipts)) == len(mail.mailed) == 3 * ITEMS


@pytest.mark.parametrize("dialect", DIALECTS if drivers.FULL else ["sqlite"])
def test_the_shops_own_test_passes(dialect, new_store):
    variables = {"DATABASE_URL": new_store(dialect).url}
    subprocess.run([*MANAGE, "test", "shop.tests.ShopTest"], env=os.environ | variables, check=True)


def test_the_shop_has_at_most_15_lines_about_messaging():
    files = [file for file in (EXAMPLE / "shop").glob("*.py") if file.name != "tests.py"]
    lines = [line for file in files for line in file.read_text().splitlines() if "import" not in line]
    assert 0 < sum(any(word in line for word in ("sendoff", "worker.", "message.", "barrier.")) for line in lines) <= 15


if drivers.FULL:

    @pytest.mark.parametrize("preload", [False, True], ids=["plain", "preload"])
    def test_under_gunicorn(new_store, preload):
        shop = Shop(new_store("postgres"))
        with shop.gunicorn("--workers=2", *["--preload"] * preload) as server:
            shop.order()
            eventually(lambda: len(relays(server.pid)) == 2)
            # Killing a relay before it is ready would fail `start`, and so gunicorn's boot.
            eventually(lambda: len(shop.store.query("SELECT id FROM sendoff.outbox_worker")) == 2)
            os.kill(relays(server.pid)[0], signal.SIGKILL)
            shop.order()
            server.send_signal(signal.SIGHUP)
            shop.order()
            shop.check_every_effect_is_applied_once()
            started = relays(server.pid)
            server.terminate()
            assert server.wait(drivers.PATIENCE_SECONDS) == 0
            eventually(lambda: not any(map(command_line, started)))

    def test_under_the_reloader(new_store, tmp_path):
        shop, copy = Shop(new_store("sqlite")), shutil.copytree(EXAMPLE, tmp_path / "example")
        with running([sys.executable, copy / "manage.py", "runserver", str(shop.port)], shop.variables) as server:
            shop.order()
            [first] = relays(server.pid)
            eventually(lambda: (copy / "shop/subscribers.py").touch() or not command_line(first))
            shop.order()
            shop.check_every_effect_is_applied_once()
