"""Verifies and decodes webhook requests, as specified in docs/reference/deliveries.md."""

import base64
import hmac
import os
import re
import time
from collections.abc import Iterable, Sequence
from typing import Protocol
from urllib.parse import quote, unquote

from ._errors import InvalidDelivery, InvalidInput
from ._message import Message

Secrets = str | Sequence[str]

ENCODED_NAME_PREFIX = "sendoff-header-"

_SECRETS_VARIABLE = "SENDOFF_WEBHOOK_SECRETS"
_SECRETS_MAX = 8
_TOLERANCE_SECONDS = 300


class RequestHeaders(Protocol):
    """A dict, or the headers of any web framework's request."""

    def items(self) -> Iterable[tuple[str, str]]: ...


def parse_secrets(secrets: Secrets | None) -> list[bytes]:
    if secrets is None:
        secrets = os.environ.get(_SECRETS_VARIABLE, "")
    parts = (secrets if isinstance(secrets, str) else " ".join(secrets)).replace(",", " ").split()
    if not parts:
        raise InvalidInput(f"there is no webhook secret; set {_SECRETS_VARIABLE} or pass secrets")
    if len(parts) > _SECRETS_MAX:
        raise InvalidInput(f"{len(parts)} webhook secrets were given, but the limit is {_SECRETS_MAX}")
    keys = []
    for number, part in enumerate(parts, 1):
        try:
            key = base64.b64decode(part.removeprefix("whsec_"), validate=True)
        except ValueError:
            key = b""
        if not part.startswith("whsec_") or not 24 <= len(key) <= 64:
            raise InvalidInput(f"webhook secret number {number} is not whsec_ followed by 24 to 64 bytes in Base64")
        keys.append(key)
    return keys


def sign(key: bytes, id: str, timestamp: str, body: bytes) -> str:
    digest = hmac.digest(key, f"{id}.{timestamp}.".encode() + body, "sha256")
    return "v1," + base64.b64encode(digest).decode()


def webhook_id(source: str, id: str) -> str:
    source = source.replace("%", "%25").replace("/", "%2F")
    return quote(f"{source}/{id}", safe="/:").replace(".", "%2E")


def verify(headers: RequestHeaders, body: bytes, *, secrets: Secrets | None = None) -> Message:
    """Checks a request's signature and age, and returns its message. Raises `InvalidDelivery` otherwise.

    `body` must be the raw bytes. `secrets` defaults to the variable SENDOFF_WEBHOOK_SECRETS.
    """
    keys = parse_secrets(secrets)
    if not isinstance(body, bytes | bytearray | memoryview):
        raise InvalidInput(f"the body must be the request's raw bytes, not {type(body).__name__}")
    lowered = {name.lower(): value for name, value in headers.items()}
    check_signature(lowered, bytes(body), keys)
    return _decode(lowered, bytes(body))


def check_signature(headers: dict[str, str], body: bytes, keys: list[bytes]) -> None:
    id, timestamp, given = (headers.get(f"webhook-{name}", "") for name in ("id", "timestamp", "signature"))
    if not (given and (id + given).isascii() and re.fullmatch(r"[0-9]{1,18}", timestamp)):
        raise InvalidDelivery(f"the request is not signed; does the sender have {_SECRETS_VARIABLE}?", "signature")
    expected = [sign(key, id, timestamp, body) for key in keys]
    if not any(hmac.compare_digest(one, other) for one in expected for other in given.split()):
        raise InvalidDelivery("the signature matches none of the secrets", "signature")
    if abs(int(time.time()) - int(timestamp)) > _TOLERANCE_SECONDS:
        raise InvalidDelivery(f"the timestamp is more than {_TOLERANCE_SECONDS} s off; check the clocks", "signature")


def _decode(headers: dict[str, str], body: bytes) -> Message:
    encoded = set(headers.get("sendoff-encoded", "").split())

    def read(name: str) -> str:
        value = headers.get(name)
        if value is None:
            raise InvalidDelivery(f"header {name!r} is missing")
        if not value.isascii() or (name in encoded and re.search(r"%(?![0-9A-Fa-f]{2})", value)):
            raise InvalidDelivery(f"cannot decode header {name!r}")
        try:
            return unquote(value, errors="strict") if name in encoded else value
        except UnicodeDecodeError:
            raise InvalidDelivery(f"cannot decode header {name!r}") from None

    own = {name: read(name.lower()) for name in headers.get("sendoff-headers", "").split()}
    for name in headers:
        if name.startswith(ENCODED_NAME_PREFIX):
            try:
                original = bytes.fromhex(name.removeprefix(ENCODED_NAME_PREFIX)).decode()
            except ValueError:
                raise InvalidDelivery("cannot decode the name of a header") from None
            own[original] = read(name)
    key = read("sendoff-key") if "sendoff-key" in headers else None
    message = Message(read("sendoff-id"), read("sendoff-source"), read("sendoff-topic"), key, own, body)
    # Only webhook-id is signed. Without this check, a replay could get past the inbox under another id.
    if headers.get("webhook-id") != webhook_id(message.source, message.id):
        raise InvalidDelivery("webhook-id does not match the source and id")
    return message
