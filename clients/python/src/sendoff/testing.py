"""Helpers for an application's tests."""

import time
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from . import _testing, _webhook
from ._drivers import blocking
from ._message import UNSET, build
from ._values import Identifier

__all__ = ["delivery", "reset", "sent"]

sent = blocking(_testing.sent)
reset = blocking(_testing.reset)


def delivery(
    topic: str,
    *,
    key: Identifier | None = None,
    json: Any = UNSET,
    body: bytes | str | None = None,
    headers: Mapping[str, str] | None = None,
    id: Identifier | None = None,
    source: str | None = None,
    secrets: _webhook.Secrets | None = None,
) -> tuple[dict[str, str], bytes]:
    """Returns the headers and body of a signed request for a handler."""
    message = build(topic, key=key, json=json, body=body, headers=headers, id=id, source=source, due_at=None)
    values = {"sendoff-id": message.id, "sendoff-source": message.source, "sendoff-topic": message.topic}
    if message.key is not None:
        values["sendoff-key"] = message.key
    values |= {_webhook.ENCODED_NAME_PREFIX + name.encode().hex(): value for name, value in message.headers.items()}
    webhook_id, timestamp = _webhook.webhook_id(message.source, message.id), str(int(time.time()))
    signatures = (_webhook.sign(one, webhook_id, timestamp, message.body) for one in _webhook.parse_secrets(secrets))
    request = {
        **{name: quote(value) for name, value in values.items()},
        "sendoff-encoded": " ".join(values),
        "webhook-id": webhook_id,
        "webhook-timestamp": timestamp,
        "webhook-signature": " ".join(signatures),
    }
    return request, message.body
