"""Converts a MySQL driver's TLS arguments to the relay's. The same argument can mean different checks to each driver."""

import re
from collections.abc import Mapping
from importlib import import_module
from typing import Any

from .._log import warn_of_ignored

# The entries of the argument `ssl` that the relay has too.
_ENTRIES = ("ca", "capath", "cert", "key", "cipher")
# The arguments of PyMySQL and MySQL Connector, and the entries that they stand for.
_KEYWORDS = {
    "ssl_ca": "ca",
    "ssl_cert": "cert",
    "ssl_key": "key",
    "ssl_cipher": "cipher",
    "ssl_key_password": "password",
    "ssl_verify_cert": "verify_mode",
    "ssl_verify_identity": "check_hostname",
}
_LISTS = ("tls_versions", "tls_ciphersuites")
_ARGUMENTS = ("ssl", "ssl_mode", *_KEYWORDS, *_LISTS)

# All that `converted` can return about TLS.
NAMES = ("ssl", "ssl_mode", *(f"ssl_{name}" for name in _ENTRIES), *_LISTS)


def converted(driver: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """`driver` is the name that SQLAlchemy has for it."""
    if driver not in ("pymysql", "mysqldb", "mysqlconnector"):
        return dict(given)

    others = {name: value for name, value in given.items() if name not in _ARGUMENTS}
    asked = {name: given[name] for name in _ARGUMENTS if given.get(name)}
    if not asked or given.get("ssl_disabled"):
        return others
    if given.get("unix_socket"):
        for name in asked:
            warn_of_ignored(name)
        return others

    # In PyMySQL, these arguments replace `ssl`.
    keywords = {entry: asked[name] for name, entry in _KEYWORDS.items() if name in asked}
    tls = {"verify_mode": False, "check_hostname": False} | keywords if keywords else asked.get("ssl", {})
    if not isinstance(tls, Mapping):
        return others | asked

    entries = {name: tls.get(name) for name in _ENTRIES}
    # One file may hold both.
    entries["key"] = entries["key"] or entries["cert"]
    if tls.get("password"):
        warn_of_ignored("ssl_key_password")
        entries |= {"cert": None, "key": None}

    has_roots = bool(entries["ca"] or entries["capath"])
    if driver == "mysqldb":
        mode = asked.get("ssl_mode", "").lower()
        # A mode in the URL would replace a stricter one in the option file.
        mode = _mysqlclient_mode(mode, tls, has_roots) if mode or "read_default_file" not in given else None
    else:
        mode = "verify_identity" if "ssl_verify_identity" in asked else _pymysql_mode(tls, has_roots)
        if mode == "required":
            entries |= {"ca": None, "capath": None}
    if mode == "verify_ca" and not has_roots and "read_default_file" not in given:
        # The relay trusts the system's roots only together with the host's name.
        mode = "verify_identity"

    lists = {name: asked[name] for name in _LISTS if name in asked}
    return others | lists | {f"ssl_{name}": value for name, value in entries.items()} | {"ssl_mode": mode}


def _pymysql_mode(tls: Mapping[str, Any], has_roots: bool) -> str:
    if has_roots and tls.get("check_hostname", True):
        return "verify_identity"

    # PyMySQL ignores a value of any other type, even `ssl.CERT_NONE`.
    verify_mode = tls.get("verify_mode")
    word = str(verify_mode).lower() if isinstance(verify_mode, str | bool) else ""
    if word in ("none", "0", "false", "no"):
        return "required"
    return "verify_ca" if has_roots or verify_mode else "required"


def _mysqlclient_mode(mode: str, tls: Mapping[str, Any], has_roots: bool) -> str:
    version = tuple(map(int, re.findall(r"\d+", import_module("MySQLdb").get_client_info())))
    is_mariadb = version[0] in (3, 10, 11)

    # MariaDB's library has one switch for both checks. From 3.4 on, it may be on by default.
    if mode:
        return "verify_identity" if mode == "verify_ca" and is_mariadb else mode
    if has_roots:
        return "verify_identity" if tls.get("check_hostname", is_mariadb and version >= (3, 4)) else "verify_ca"
    return "required"
