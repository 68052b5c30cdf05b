"""A receiver built on the official Standard Webhooks and CloudEvents libraries.

Arguments: SECRET [CERTIFICATE CLIENT_CA]. Prints its port, then a JSON line per accepted request.
"""

import json
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks.webhooks import Webhook, WebhookVerificationError


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        headers = dict(self.headers)
        try:
            seen = {"data": Webhook(sys.argv[1]).verify(body, headers)}
        except WebhookVerificationError:
            self.send_error(400)
            return
        if "ce-specversion" in headers:
            seen.update(from_http_event(HTTPMessage(headers, body)).get_attributes())
        if self.path == "/slow":
            time.sleep(6)
        print(json.dumps(seen, default=str), flush=True)
        self.send_response(204)
        self.end_headers()


server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
if sys.argv[2:]:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=sys.argv[3])
    context.load_cert_chain(sys.argv[2])
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags = ssl.VERIFY_DEFAULT
    server.socket = context.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
# Exits with the test that started it.
sys.stdin.read()
