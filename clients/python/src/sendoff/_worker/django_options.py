"""Selects those of Django's connection parameters that say where and how to connect."""

from collections.abc import Mapping
from typing import Any

from .._log import warn_of_ignored
from . import mysql_tls

_POSTGRES = (
    *("host", "hostaddr", "port", "user", "password", "service", "passfile", "options", "target_session_attrs"),
    *("sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "sslcrl", "sslcrldir", "sslsni", "sslnegotiation"),
    *("ssl_min_protocol_version", "ssl_max_protocol_version", "channel_binding", "require_auth"),
)
# The relay refuses any other value.
_POSTGRES_VALUES = {
    "gssencmode": ("disable", "prefer"),
    "sslcertmode": ("disable", "allow"),
    "min_protocol_version": ("3.0",),
}

_MYSQL = ("host", "port", "user", "password", "dbname", "unix_socket", "read_default_file", *mysql_tls.NAMES)


def postgres(given: Mapping[str, Any]) -> dict[str, Any]:
    found = {name: given[name] for name in _POSTGRES if name in given}
    for name, supported in _POSTGRES_VALUES.items():
        if given.get(name) in supported:
            found[name] = given[name]
        elif name in given:
            warn_of_ignored(name)
    return found


def mysql(given: Mapping[str, Any]) -> dict[str, Any]:
    return {name: given.get(name) for name in _MYSQL}
