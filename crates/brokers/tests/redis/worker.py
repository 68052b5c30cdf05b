"""Handles two orders with BabelQueue's SDK, replies to each, and prints the replies' ids."""

import sys

from babelqueue import BabelQueue

app = BabelQueue(sys.argv[1], queue="orders")


@app.handler("urn:babel:orders:created")
def reply(data, meta):
    headers = {"tenant": "acme"} if data["framed"] else {}
    print(app.publish_with_headers("urn:babel:orders:seen", {"of": meta["id"]}, headers, queue="replies"))


app.consume(max_messages=2)
