"""Tells the relay how a pool connects. The relay drops the parameters that only the driver knows."""

import inspect
import os
import ssl
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from typing import Any
from urllib.parse import quote, urlencode

from .._drivers import package_names

_NAMES = {"database": "dbname", "db": "dbname", "passwd": "password", "ssl_context": "ssl"}


def text(store: Any) -> Any:
    """Printing SQLAlchemy's `URL` hides the password."""
    return store.render_as_string(hide_password=False) if hasattr(store, "render_as_string") else store


def of_pool(pool: Any) -> str | None:
    """None if the pool hides its settings, or has some that a URL cannot express."""
    packages = package_names(pool)
    with suppress(Exception):
        if "sqlalchemy" in packages:
            return _of_engine(getattr(pool, "sync_engine", pool))
        if "psycopg_pool" in packages:
            parse = import_module("psycopg.conninfo").conninfo_to_dict
            return _postgres(parse(pool.conninfo) | (pool.kwargs or {}))
        if "psycopg2" in packages:
            given = dict(zip(["dsn"], pool._args, strict=False)) | pool._kwargs
            return _postgres(import_module("psycopg2.extensions").parse_dsn(given.pop("dsn", "")) | given)
        if "asyncpg" in packages and getattr(pool, "_connect", None) in (None, import_module("asyncpg").connect):
            return _postgres(pool._connect_kwargs, pool._connect_args[0] or "postgres://")
        if "aiomysql" in packages:
            return _mysql(pool._conn_kwargs)
    return None


def _of_engine(engine: Any) -> str | None:
    # Unlike the engine's URL, these include `connect_args`.
    variables = inspect.getclosurevars(engine.pool._creator).nonlocals
    given, name = variables["cparams"], engine.url.database
    if engine.dialect.dispatch.do_connect:
        return None
    if engine.dialect.name == "sqlite":
        return None if name in (None, "", ":memory:") or given.get("uri") else f"sqlite:{os.path.abspath(name)}"
    return _postgres(given) if engine.dialect.name == "postgresql" else _mysql(given)


def _parameters(given: Mapping[str, Any]) -> dict[str, Any]:
    found = {_NAMES.get(name, name): value for name, value in given.items() if value is not None and value != ""}
    tls = found.pop("ssl", None)
    if isinstance(tls, ssl.SSLContext) and tls.verify_mode == ssl.CERT_NONE:
        found["ssl"] = "require"
    elif isinstance(tls, Mapping):
        found |= {f"ssl_{name}": value for name, value in tls.items()} | {"ssl": "require"}
        if tls.keys() & {"ca", "capath"}:
            found.setdefault("ssl_check_hostname", True)
    elif tls:
        found["ssl"] = "verify-full" if tls is True else tls
    plain = {name: value for name, value in found.items() if isinstance(value, str | bytes | int | os.PathLike)}
    if any(name.startswith(("ssl", "host", "port", "password")) for name in found.keys() - plain.keys()):
        raise TypeError
    return plain


def _postgres(given: Mapping[str, Any], base: str = "postgres://") -> str:
    return _with_query(base, _parameters(given))


def _mysql(given: Mapping[str, Any]) -> str:
    found = _parameters(given)
    user, password, name = (quote(found.pop(part, ""), safe="") for part in ("user", "password", "dbname"))
    host, port = found.pop("host", "localhost"), found.pop("port", 3306)
    address = f"[{host}]" if ":" in host else host
    return _with_query(f"mysql://{user}{password and ':'}{password}@{address}:{port}/{name}", found)


def _with_query(url: str, parameters: Mapping[str, Any]) -> str:
    # Logs hide all that follows the password.
    pairs = sorted(parameters.items(), key=lambda pair: pair[0] == "password")
    return f"{url}{'&' if '?' in url else '?'}{urlencode(pairs, quote_via=quote)}".rstrip("?&")
