"""Finds the socket and the server of a driver's connection."""

import socket
from contextlib import suppress
from operator import attrgetter
from typing import Any, NamedTuple

from ._drivers import package_names

# pg8000, PyMySQL, MySQL Connector, asyncpg and aiomysql have no `fileno`.
_PATHS = ("_usock", "_sock", "_socket.sock", "_transport", "_writer")


class Server(NamedTuple):
    # The path, for a Unix socket.
    host: str
    port: int | None


def server(driver: Any) -> Server | None:
    """None for SQLite, or if the driver does not tell."""
    with suppress(Exception):
        if path := setting(driver, "unix_socket"):
            return Server(str(path), None)
        if hasattr(driver, "pgconn") or hasattr(driver, "dsn"):
            return Server(driver.info.host, driver.info.port)
        if "MySQLdb" in package_names(driver):
            host, _, transport = driver.get_host_info().partition(" via ")
            return Server(host.lower(), driver.port if transport == "TCP/IP" else None)
        if host := setting(driver, "host"):
            return Server(host, int(setting(driver, "port")))
        peer = driver._usock.getpeername() if hasattr(driver, "_usock") else driver._addr
        return Server(peer, None) if isinstance(peer, str) else Server(*peer[:2])
    return None


def setting(driver: Any, name: str) -> Any:
    """PyMySQL keeps its arguments in public attributes, and aiomysql and MySQL Connector in private ones."""
    return getattr(driver, f"_{name}", None) or getattr(driver, name, None)


def descriptor(driver: Any) -> int | None:
    """None if the connection is closed, or for MySQL Connector's C extension, which hides the socket."""
    # A pool drops a dead connection only when a statement fails on it, so nothing may fail before that.
    with suppress(Exception):
        if (found := _descriptor(driver)) is not None and found >= 0:
            return found
    return None


def _descriptor(driver: Any) -> int | None:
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
