"""Reaches the socket of a driver's connection."""

import socket
from contextlib import suppress
from operator import attrgetter
from typing import Any

# pg8000, PyMySQL, MySQL Connector, asyncpg and aiomysql have no `fileno`.
_PATHS = ("_usock", "_sock", "_socket.sock", "_transport", "_writer")


def descriptor(driver: Any) -> int | None:
    """MySQL Connector's C extension hides it."""
    if hasattr(driver, "fileno"):
        return int(driver.fileno())
    for path in _PATHS:
        with suppress(AttributeError):
            found = attrgetter(path)(driver)
            return int((found.get_extra_info("socket") if hasattr(found, "get_extra_info") else found).fileno())
    return None


def shut_down(descriptor: int) -> None:
    """Unlike closing, this is safe while another thread uses the socket, and wakes that thread."""
    with suppress(OSError), socket.socket(fileno=socket.dup(descriptor)) as duplicate:
        duplicate.shutdown(socket.SHUT_RDWR)
