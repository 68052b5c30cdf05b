"""A stand-in for the partner. It keeps its state in memory and shares the host's buckets."""

import hmac
import json
import os
import secrets
import sys
import threading
import time
import xml.etree.ElementTree as ET
from collections.abc import Callable
from functools import partial
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs
from urllib.request import ProxyHandler, Request, build_opener

ADDRESS = ("127.0.0.1", 8091)
CALLBACK = "http://127.0.0.1:8090/v1/tenants/acme/callbacks/answer"
BUCKETS = Path(__file__).parent / "buckets"
CLIENT_SECRET = os.environ["PARTNER_CLIENT_SECRET"]
SIGNING_KEY = os.environ["PARTNER_SIGNING_KEY"].encode()
TOKEN = f"access-token-{secrets.token_hex(16)}"
NAMESPACES = {"": "urn:example:orders"}
UNITS_MAX = 1000

batches: set[str] = set()


def log(line: str) -> None:
    sys.stdout.buffer.write(f"partner: {line}\n".encode())
    sys.stdout.flush()


def retry(action: Callable[[], object]) -> None:
    """Keeps trying for five minutes, which covers a restart of the host."""
    give_up = time.monotonic() + 300
    while True:
        try:
            action()
            return
        except (OSError, HTTPException):
            if time.monotonic() > give_up:
                raise
            time.sleep(0.05)


def answer_by_file(batch: str, order: str) -> None:
    root = ET.Element("OrderResponse", xmlns=NAMESPACES[""], batch=batch, order=order)
    ET.SubElement(root, "Status").text = "accepted"
    ET.SubElement(root, "Reference").text = f"F-{order}"
    draft = BUCKETS / "answers" / f"{batch}.{order}.tmp"
    ET.ElementTree(root).write(draft, encoding="iso-8859-1")
    draft.replace(draft.with_suffix(".xml"))


def answer_by_callback(answer: dict[str, object]) -> None:
    body, now = json.dumps(answer).encode(), int(time.time())
    signature = hmac.new(SIGNING_KEY, b"%d.%b" % (now, body), "sha256").hexdigest()
    headers = {"Content-Type": "application/json", "Stripe-Signature": f"t={now},v1={signature}"}
    build_opener(ProxyHandler({})).open(Request(CALLBACK, body, headers), timeout=30).close()


def fulfil(batch: str) -> None:
    folder = BUCKETS / "documents" / batch
    retry((folder / "READY").stat)
    # No retry here: once the marker exists, so must every document.
    documents = [ET.parse(folder / f"{name}.xml") for name in (folder / "READY").read_text().split()]
    for document in documents:
        order = document.getroot().attrib["id"]
        item = document.findall("Item", NAMESPACES)[0].attrib
        customer, delivery = (document.findtext(tag, "", NAMESPACES) for tag in ("Customer", "Delivery"))
        log(f"read {order}: {item['quantity']} x {item['sku']} for {customer} at {delivery}")
        answer: dict[str, object] = {"batch": batch, "order": order}
        if item["sku"].startswith("TENT"):
            retry(partial(answer_by_file, batch, order))
        elif item["sku"].startswith("STOVE"):
            answer |= {"status": "accepted", "reference": f"C-{order}"}
            for _ in range(2):
                retry(partial(answer_by_callback, answer))
        elif item["sku"] != "LOST":
            error = {"code": 17, "messages": ["unknown SKU;\nsee catalogue", None]}
            retry(partial(answer_by_callback, answer | {"status": "rejected", "error": error}))
    log(f"finished {batch}")


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        status, answer = self.decide(self.rfile.read(int(self.headers["Content-Length"])).decode())
        body = json.dumps(answer).encode()
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def decide(self, body: str) -> tuple[int, dict[str, object]]:
        if self.path == "/oauth/token":
            if parse_qs(body).get("client_secret") != [CLIENT_SECRET]:
                return 401, {"error": "invalid_client"}
            return 200, {"access_token": TOKEN, "token_type": "Bearer", "expires_in": 3600}
        if self.headers["Authorization"] != f"Bearer {TOKEN}":
            return 401, {"error": "invalid_token"}
        request = json.loads(body)
        if request["units"] > UNITS_MAX:
            return 422, {"error": "over the credit limit"}
        # A request is delivered at least once, so a repeat must not start the batch again.
        if request["batch"] not in batches:
            batches.add(request["batch"])
            log(f"took {request['batch']}")
            threading.Thread(target=fulfil, args=[request["batch"]], daemon=True).start()
        return 202, {}


if __name__ == "__main__":
    with HTTPServer(ADDRESS, Api) as server:
        log("listening")
        server.serve_forever()
