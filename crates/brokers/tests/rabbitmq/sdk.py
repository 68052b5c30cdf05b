"""Checks a message's properties against the SDK's own, handles it, and publishes a reply."""

import sys

import pika
from babelqueue import BabelQueue

url = sys.argv[1]
app = BabelQueue(url, queue="jobs")
channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
_, ours, body = channel.basic_get("copy", auto_ack=True)
app.transport.publish("copy", body.decode())
_, theirs, _ = next(channel.consume("copy", auto_ack=True, inactivity_timeout=60))
assert theirs.headers.items() <= ours.headers.items(), ours
for name, value in vars(theirs).items():
    assert name == "headers" or value in (None, getattr(ours, name)), (name, ours)


@app.handler("urn:babel:orders:created")
def created(data, meta):
    print(app.publish("urn:babel:orders:billed", data, queue="q"), end="")


assert app.consume(max_messages=1) == 1
app.transport.close()
