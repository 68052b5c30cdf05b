"""Finds the messages that a drain skips for the option `latest`. A worker leaves this to its relay."""

from collections.abc import Mapping

from .._drivers import Database
from .._message import Message
from . import membership
from .records import Ending, Endings
from .subscriber import Subscriber


async def superseded(
    db: Database, subscriber: Subscriber, waiting: Mapping[int, Message], admitted: Endings
) -> Endings:
    """Finds each message that is directly followed, in its key, by one of the same topic."""
    found: Endings = {}
    next_topics: dict[str, str] = {}
    for seq, message in reversed(list(waiting.items())):
        if message.key is None or not subscriber.matches(message.topic):
            continue

        next_topic = next_topics.pop(message.key, None)
        # Duplicates and members neither supersede nor are superseded.
        if (seq, subscriber.name) in admitted or await membership.batch_of(db, message):
            continue

        next_topics[message.key] = message.topic
        if next_topic == message.topic:
            found[seq, subscriber.name] = Ending("superseded")
    return found
