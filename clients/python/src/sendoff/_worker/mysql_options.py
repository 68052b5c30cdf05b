"""Completes a MySQL driver's arguments from its option files and defaults. Each driver has rules of its own."""

import configparser
import os
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from typing import Any

# The options of a file, and the arguments that they stand for.
_ARGUMENTS = {"socket": "unix_socket", "database": "dbname"} | {
    name: name for name in ("host", "port", "user", "password")
}


def resolved(driver: str, given: dict[str, Any]) -> dict[str, Any]:
    """`driver` is the name that SQLAlchemy has for it."""
    if driver == "mysqldb":
        return _for_mysqlclient(given)
    if driver == "mysqlconnector":
        return dict(import_module("mysql.connector.optionfiles").read_option_files(**given))
    if driver not in ("pymysql", "aiomysql"):
        return given
    group = given.pop("read_default_group", None)
    path = given.pop("read_default_file", "/etc/my.cnf" if group and driver == "pymysql" else None)
    parser = import_module("pymysql.optionfile").Parser() if driver == "pymysql" else configparser.RawConfigParser()
    options = _read(parser, path, [group or "client"])
    defaults = {"user": import_module("pymysql.connections").DEFAULT_USER}
    if driver == "aiomysql":
        return defaults | given | _arguments(options)
    tls = {
        name: options[f"ssl-{name}"] for name in ("ca", "capath", "cert", "key", "cipher") if f"ssl-{name}" in options
    }
    if tls and isinstance(own := given.get("ssl") or {}, dict):
        given["ssl"] = tls | own
    return defaults | _arguments(options) | given


def _for_mysqlclient(given: dict[str, Any]) -> dict[str, Any]:
    """The relay reads the same file, but ignores the file's address once the URL has a host or a user."""
    group = given.pop("read_default_group", None)
    parser = configparser.RawConfigParser(allow_no_value=True, strict=False, inline_comment_prefixes=("#",))
    options = {"port": os.environ.get("MYSQL_TCP_PORT", ""), "socket": os.environ.get("MYSQL_UNIX_PORT", "")}
    with suppress(configparser.Error, UnicodeError):
        options |= _read(parser, given.get("read_default_file"), ["client", "client-server", "client-mariadb", group])
    if not (group and parser.has_option(group, "password")):
        # The relay knows the escapes that a password may have, but reads only the client's groups.
        options.pop("password", None)
    found = _arguments({name: value.strip("\"'") for name, value in options.items()}) | given
    if found.get("host", "localhost") != "localhost":
        found.pop("unix_socket", None)
    return found


def _read(parser: configparser.RawConfigParser, path: str | None, groups: list[str]) -> dict[str, str]:
    parser.read([os.path.expanduser(path)] if path else [])
    found = (group for group in parser.sections() if group in groups)
    return {name: parser.get(group, name) for group in found for name, value in parser.items(group) if value}


def _arguments(options: Mapping[str, str]) -> dict[str, Any]:
    return {argument: options[name] for name, argument in _ARGUMENTS.items() if options.get(name)}
