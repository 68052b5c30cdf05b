"""Finds the URL of a drained connection's database, so that a test's barrier commands never run in another."""

import re
from collections.abc import Iterable
from contextlib import suppress
from urllib.parse import quote, unquote, urlsplit

from .. import _sockets
from .._drivers import Database, decode, package_names
from .._errors import SendoffError
from .._sockets import Server, setting
from . import urls


async def drained_store(db: Database, configured: Iterable[str | None]) -> str:
    if db.dialect == "sqlite":
        if path := decode((await db.query("PRAGMA database_list"))[0][2]):
            return f"sqlite:{path}"
        raise SendoffError("barriers need a SQLite database in a file, not in memory", "uncommitted")
    name, socket = map(decode, (await db.query("SELECT DATABASE(), @@socket"))[0])
    server = _sockets.server(db.driver)
    if server == ("localhost", None):
        # mysqlclient does not tell its socket's path.
        server = Server(socket, None)
    # A URL of the worker's may have privileges or TLS settings that the connection does not show.
    for url in filter(None, configured):
        if server and _is_same(urls.server(url), server) and unquote(urlsplit(url).path) == f"/{name}":
            return url
    with suppress(urls.Inexpressible):
        if own := await _own_url(db):
            # A USE statement may have changed the database.
            return re.sub(r"^(mysql://[^/]*/)[^?]*", lambda start: start[1] + quote(name, safe=""), own)
    raise SendoffError(
        f"barriers need the URL of the drained database {name}, but its connection does not show how it logged in; "
        "give the worker a store with the same host, port and database",
        "no_store",
    )


def _is_same(one: Server | None, other: Server) -> bool:
    if one is None or one.port != other.port:
        return False
    return one.host == other.host or {one.host, other.host} == {"localhost", "127.0.0.1"}


async def _own_url(db: Database) -> str | None:
    if hasattr(db.connection, "vendor"):
        return urls.of_django(db.connection)
    if hasattr(db, "bound") and (url := await urls.of_pool(db.bound.engine)):
        return url
    driver = db.driver
    if "MySQLdb" in package_names(driver):
        # It keeps neither its password nor its TLS settings.
        return None
    given = {name: setting(driver, name) for name in ("host", "port", "unix_socket", "user", "password")}
    # PyMySQL also has a context when TLS is optional.
    if getattr(driver, "_ssl_required", True):
        given["ssl"] = setting(driver, "ctx") or setting(driver, "ssl_context") or setting(driver, "ssl")
    return urls.mysql(given)
