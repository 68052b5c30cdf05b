"""Finds the messages that a drain skips for the option `latest`. A worker leaves this to its relay."""

from collections.abc import Iterator, Mapping

from .._message import BATCH_HEADER, Message
from .subscriber import Subscriber


def superseded(subscriber: Subscriber, waiting: Mapping[int, Message]) -> Iterator[int]:
    """Yields the seq of each message that is directly followed, in its key, by one of the same topic."""
    if not subscriber.registration.get("latest"):
        return
    following: dict[str, Message] = {}
    for seq, message in reversed(list(waiting.items())):
        if message.key is None or not subscriber.matches(message.topic):
            continue
        later, following[message.key] = following.get(message.key), message
        if later and later.topic == message.topic and BATCH_HEADER not in {*message.headers, *later.headers}:
            yield seq
