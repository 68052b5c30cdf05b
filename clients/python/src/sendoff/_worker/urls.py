"""Tells the relay how a pool connects. The relay drops the parameters that only the driver knows."""

import inspect
import os
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from .._drivers import Dialect, package_names, resolve
from .._errors import InvalidInput, SendoffError
from .._log import warn_of_ignored
from .._sockets import Server
from . import django_options, mysql_options, mysql_tls

_NAMES = {"database": "dbname", "db": "dbname", "passwd": "password", "ssl_context": "ssl"}


class Inexpressible(Exception):
    """A setting selects or protects the connection, and a URL cannot express it. The text is its name."""

    def __init__(self, setting: str = "", given: Mapping[str, Any] | None = None) -> None:
        super().__init__(setting)
        # The relay checks no less than this, whatever its store says.
        self.tls_mode = _tls_mode(_named(given or {}))

    def asking_for_store(self) -> SendoffError:
        return SendoffError(
            f"a URL cannot express the pool's setting {self}; pass store with the same protection", "no_store"
        )


def _tls_mode(given: Mapping[str, Any]) -> str | None:
    tls = given.get("ssl")
    if isinstance(tls, ssl.SSLContext):
        if tls.verify_mode == ssl.CERT_NONE:
            return "require"
        return "verify-full" if tls.check_hostname else "verify-ca"

    mode = given.get("sslmode") or given.get("ssl_mode") or tls
    return mode if isinstance(mode, str) else None


def text(store: Any) -> Any:
    """Printing SQLAlchemy's `URL` hides the password."""
    return store.render_as_string(hide_password=False) if hasattr(store, "render_as_string") else store


def dialect(url: str) -> Dialect | None:
    if re.match(r"(jdbc:)?sqlite|spatialite:|file:", url):
        return "sqlite"
    if re.match(r"(jdbc:)?(mysql|mariadb)", url):
        return "mysql"
    return "postgres" if re.match(r"(jdbc:)?postg|\w+ *=", url) else None


def server(url: str) -> Server | None:
    """None unless the URL names exactly one server."""
    with suppress(ValueError):
        parts = urlsplit(url)
        query = dict(parse_qsl(parts.query))
        if path := next((value for name, value in query.items() if re.search(r"(?i)socket(.?path)?$", name)), None):
            return Server(path, None)
        host = query.get("host") or unquote(parts.hostname or "")
        if host and "," not in host and dialect(url) != "sqlite":
            return Server(host, int(query.get("port") or parts.port or (3306 if dialect(url) == "mysql" else 5432)))
    return None


async def of_pool(pool: Any, calls_hooks: bool = True) -> str | None:
    """None if the pool hides its settings, or has some that a URL cannot express."""
    with suppress(Exception):
        return await read_pool(pool, calls_hooks)
    return None


async def read_pool(pool: Any, calls_hooks: bool) -> str | None:
    packages = package_names(pool)
    if "sqlalchemy" in packages:
        return await _of_engine(getattr(pool, "sync_engine", pool), calls_hooks)
    if "psycopg_pool" in packages:
        conninfo, given = [await _value(one, calls_hooks) for one in (pool.conninfo, pool.kwargs)]
        return _postgres(import_module("psycopg.conninfo").conninfo_to_dict(conninfo or "") | _named(given or {}))
    if "psycopg2" in packages:
        given = _named(dict(zip(["dsn"], pool._args, strict=False)) | pool._kwargs)
        return _postgres(import_module("psycopg2.extensions").parse_dsn(given.pop("dsn", "")) | given)
    if "asyncpg" in packages and getattr(pool, "_connect", None) in (None, import_module("asyncpg").connect):
        return await _of_asyncpg({"dsn": pool._connect_args[0], **pool._connect_kwargs}, calls_hooks)
    if "aiomysql" in packages:
        return mysql(_mysql_arguments("aiomysql", pool._conn_kwargs))
    return None


def of_django(connection: Any) -> str:
    if connection.vendor == "sqlite":
        if connection.is_in_memory_db():
            raise InvalidInput("a relay cannot read a database in memory; in tests, use drain or set TEST's NAME")
        return f"sqlite:{connection.settings_dict['NAME']}"
    if connection.vendor not in ("postgresql", "mysql"):
        raise InvalidInput(f"Sendoff runs on PostgreSQL, MySQL and SQLite, not on {connection.vendor}")
    # A backend that logs in with tokens overrides this method.
    given = _named(connection.get_connection_params())
    if connection.vendor == "mysql":
        driver = {"MySQLdb": "mysqldb", "mysql.connector": "mysqlconnector"}.get(
            connection.Database.__name__, "pymysql"
        )
        return mysql(django_options.mysql(_mysql_arguments(driver, given)))
    # The relay has neither, and could then reach another server, or send in plain text.
    if given.get("gssencmode") == "require":
        raise Inexpressible("gssencmode", given)
    if "requirepeer" in given:
        raise Inexpressible("requirepeer", given)

    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        escaped = role.replace("\\", "\\\\").replace(" ", "\\ ")
        given["options"] = f"{given.get('options', '')} -c role={escaped}"
    base = f"postgres:///{quote(given.get('dbname', ''), safe='')}"
    return _with_query(base, django_options.postgres(given))


async def _value(setting: Any, calls_hooks: bool, others: Mapping[str, Any] | None = None) -> Any:
    if not callable(setting):
        return setting
    if not calls_hooks:
        raise Inexpressible("a function", others)
    return await resolve(setting())


async def _of_engine(engine: Any, calls_hooks: bool) -> str | None:
    # Unlike the engine's URL, these include `connect_args`.
    variables = inspect.getclosurevars(engine.pool._creator).nonlocals
    positional, given = list(variables.get("cargs_tup") or variables.get("cargs", ())), dict(variables["cparams"])
    for hook in engine.dialect.dispatch.do_connect:
        opened = await _value(partial(hook, engine.dialect, None, positional, given), calls_hooks, given)
        if opened is not None:
            # The hook connects in a way of its own.
            opened.close()
            return None
    if engine.dialect.name == "sqlite":
        return None if positional[0] == ":memory:" or given.get("uri") else f"sqlite:{os.path.abspath(positional[0])}"
    if any(positional):
        return None
    if engine.dialect.name != "postgresql":
        return mysql(_mysql_arguments(engine.driver, given))
    if engine.driver == "asyncpg":
        return await _of_asyncpg(given, calls_hooks)
    return _of_pg8000(_named(given)) if engine.driver == "pg8000" else _postgres(given)


async def _of_asyncpg(given: dict[str, Any], calls_hooks: bool) -> str:
    base, _, query = (given.pop("dsn", None) or "postgres://").partition("?")
    given["password"] = await _value(given.get("password"), calls_hooks, dict(parse_qsl(query)) | given)
    for name in ("host", "port"):
        if isinstance(given.get(name), list | tuple):
            given[name] = ",".join(map(str, given[name]))

    # Unlike libpq, asyncpg reads `+` as a space, and prefers the rest of the URL to its query.
    parameters = _named(dict(parse_qsl(query)))
    authority, _, database = base.partition("//")[2].partition("/")
    login, _, address = authority.rpartition("@")
    user, _, password = login.partition(":")
    replaced = {*_named({"user": user, "password": password, "host": address, "port": address, "dbname": database})}
    if (tls := given.get("ssl")) is not None:
        replaced |= {"sslmode"} if isinstance(tls, str) else {"sslmode", "sslrootcert", "sslcrl"}

    kept = {name: value for name, value in parameters.items() if name not in replaced}
    return _postgres(kept | _named(given), base)


def _mysql_arguments(driver: str, given: Mapping[str, Any]) -> dict[str, Any]:
    return mysql_tls.converted(driver, _named(mysql_options.resolved(driver, _named(given))))


def _of_pg8000(given: dict[str, Any]) -> str:
    if path := given.pop("unix_sock", None):
        given["host"], given["port"] = path.rsplit("/.s.PGSQL.", 1)
    if given.get("ssl") is True and _version("pg8000") >= [1, 31]:
        # Only earlier versions check the certificate.
        given["ssl"] = "require"

    # It ignores libpq's variables, such as PGHOST.
    return _postgres({"host": "localhost", "port": 5432, "dbname": given["user"]} | given)


def _version(package: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", import_module(package).__version__)]


def _named(given: Mapping[str, Any]) -> dict[str, Any]:
    return {_NAMES.get(name, name): value for name, value in given.items() if value is not None and value != ""}


def _parameters(given: Mapping[str, Any], min_version_name: str) -> dict[str, Any]:
    found = _named(given)
    if isinstance(found.get("tls_versions"), list | tuple):
        found["tls_version"] = ",".join(found.pop("tls_versions"))

    tls = found.pop("ssl", None)
    if isinstance(tls, ssl.SSLContext) and tls.verify_mode == ssl.CERT_NONE:
        found["ssl"] = "require"
        if tls.minimum_version in (ssl.TLSVersion.TLSv1_3, ssl.TLSVersion.MAXIMUM_SUPPORTED):
            found[min_version_name] = "TLSv1.3"
    elif isinstance(tls, Mapping):
        found |= {f"ssl_{name}": value for name, value in tls.items()} | {"ssl": "require"}
        if tls.keys() & {"ca", "capath"}:
            found.setdefault("ssl_check_hostname", True)
    elif tls:
        found["ssl"] = "verify-full" if tls is True else tls
    plain = {name: value for name, value in found.items() if isinstance(value, str | bytes | int | os.PathLike)}
    for name in found.keys() - plain.keys():
        if name.startswith(("ssl", "host", "port", "password", "sock", "failover")):
            raise Inexpressible(f"{name} ({type(found[name]).__name__})", given)
        if name.startswith("tls"):
            warn_of_ignored(name)
    return plain


def _postgres(given: Mapping[str, Any], base: str = "postgres://") -> str:
    return _with_query(base, _parameters(given, "ssl_min_protocol_version"))


def mysql(given: Mapping[str, Any]) -> str:
    found = _parameters(given, "tls_version")
    user, password, name = (quote(found.pop(part, ""), safe="") for part in ("user", "password", "dbname"))
    if not (user or password or found.keys() & {"host", "port"}):
        # The relay takes the address and the user from the option file.
        return _with_query(f"mysql:///{name}", found)
    host, port = found.pop("host", "localhost"), found.pop("port", 3306)
    address = f"[{host}]" if ":" in host else host
    return _with_query(f"mysql://{user}{password and ':'}{password}@{address}:{port}/{name}", found)


def _with_query(url: str, parameters: Mapping[str, Any]) -> str:
    # Logs hide all that follows the password.
    pairs = sorted(parameters.items(), key=lambda pair: pair[0] == "password")
    return f"{url}{'&' if '?' in url else '?'}{urlencode(pairs, quote_via=quote)}".rstrip("?&")
