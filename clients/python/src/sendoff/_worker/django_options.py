"""Selects those of Django's connection parameters that say where and how to connect."""

from collections.abc import Mapping
from typing import Any

from .._log import warn_of_ignored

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
    "requirepeer": (),
}

_MYSQL = ("host", "port", "user", "password", "dbname", "unix_socket", "read_default_file", "ssl_mode")
# The entries of the option `ssl` that the relay takes as they are.
_MYSQL_SSL = ("ca", "capath", "cert", "key", "cipher")
# PyMySQL and MySQL Connector have these options besides.
_MYSQL_VERIFY = ("ssl_ca", "ssl_verify_cert", "ssl_verify_identity")
_MYSQL_TLS = ("ssl_cert", "ssl_key", "ssl_cipher", "tls_versions", "tls_ciphersuites")


def postgres(given: Mapping[str, Any]) -> dict[str, Any]:
    found = {name: given[name] for name in _POSTGRES if name in given}
    for name, supported in _POSTGRES_VALUES.items():
        if given.get(name) in supported:
            found[name] = given[name]
        elif name in given:
            warn_of_ignored(name)
    return found


def mysql(driver: str, given: Mapping[str, Any]) -> dict[str, Any]:
    found = {name: given.get(name) for name in _MYSQL}
    ssl = given.get("ssl") or {}
    if not isinstance(ssl, Mapping):
        return found | {"ssl": ssl}

    found |= {f"ssl_{name}": ssl.get(name) for name in _MYSQL_SSL}
    if driver == "mysqldb" or given.get("ssl_disabled"):
        return found

    options = {name: given[name] for name in (*_MYSQL_VERIFY, *_MYSQL_TLS) if given.get(name)}
    if found["unix_socket"]:
        for name in options:
            warn_of_ignored(name)
        return found

    if given.get("ssl_key_password"):
        warn_of_ignored("ssl_key_password")
        options |= {"ssl_cert": None, "ssl_key": None}
    found |= {name: options[name] for name in _MYSQL_TLS if name in options}

    if options.get("ssl_verify_identity") or _is_on(options.get("ssl_verify_cert") or ssl.get("verify_mode")):
        # The relay trusts the system's roots only together with the host's name.
        checks_name = "ssl_verify_identity" in options or "ssl_ca" not in options
        found["ssl_mode"] = "verify_identity" if checks_name else "verify_ca"
        found["ssl_ca"] = options.get("ssl_ca", found["ssl_ca"])
    elif (options or ssl) and not (found["ssl_ca"] or found["ssl_capath"]):
        found["ssl_mode"] = "required"
    return found


def _is_on(verify_mode: object) -> bool:
    """Follows PyMySQL."""
    return bool(verify_mode) and str(verify_mode).lower() not in ("none", "0", "false", "no")
