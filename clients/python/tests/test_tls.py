"""Without `store`, the binary connects to a real server exactly where the application's driver does."""

import asyncio
import os
import shutil
import ssl
import subprocess
from functools import cache, partial
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode, urlsplit

import aiomysql
import asyncpg
import django.db
import drivers
import MySQLdb
import psycopg
import psycopg2.pool
import psycopg_pool
import pymysql
import pytest
from conftest import query
from drivers import resolve
from servers import private_server
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.pool import NullPool

from sendoff._worker import urls

HOST = "127.0.0.1"
# No TLS; a certificate for HOST; one for another name, with only TLS 1.2; a demand for the client's certificate.
SERVERS = ["plain", "valid", "misnamed", "mutual"]


def context(**attributes):
    made = ssl.create_default_context()
    for name, value in {"check_hostname": False, "verify_mode": ssl.CERT_NONE, **attributes}.items():
        setattr(made, name, value)
    return made


CONTEXTS = [context(), context(minimum_version=ssl.TLSVersion.TLSv1_3)]
LIBPQ = [
    {},
    *({"sslmode": mode} for mode in ("disable", "allow", "require", "verify-ca", "verify-full")),
    *(
        {"sslmode": mode, "sslrootcert": roots}
        for mode in ("require", "verify-ca", "verify-full")
        for roots in ("ca.pem", "other.pem")
    ),
    {"sslmode": "require", "ssl_min_protocol_version": "TLSv1.3"},
    {"sslmode": "require", "sslcert": "valid.pem", "sslkey": "key.pem"},
]
ASYNCPG = [{"ssl": value} for value in (False, True, "require", *CONTEXTS)]
PG8000 = [{"ssl_context": value} for value in (True, *CONTEXTS)]
MYSQL_KEYWORDS = [
    {},
    {"ssl_ca": "other.pem", "ssl_disabled": True},
    {"ssl_verify_cert": True},
    *(
        {"ssl_ca": roots, **checks}
        for roots in ("ca.pem", "other.pem")
        for checks in ({}, {"ssl_verify_cert": True}, {"ssl_verify_cert": True, "ssl_verify_identity": True})
    ),
    {"ssl_cert": "valid.pem", "ssl_key": "key.pem"},
]
MYSQL_MAPPINGS = [
    {"ssl": tls} for tls in ({"ca": "ca.pem"}, {"ca": "other.pem"}, {"cert": "valid.pem", "key": "key.pem"})
]
PYMYSQL = [
    *MYSQL_KEYWORDS,
    *MYSQL_MAPPINGS,
    {"ssl_ca": "other.pem", "ssl_verify_cert": True, "ssl_disabled": True},
    {"ssl_cert": "valid.pem", "ssl_key": "key.pem", "ssl": {"ca": "other.pem"}},
    {"ssl_ca": "ca.pem", "ssl_verify_cert": "required"},
    {"ssl": {"check_hostname": False}},
    {"ssl": {"verify_mode": True}},
    {"ssl": {"ca": "ca.pem", "check_hostname": False}},
    {"ssl": {"ca": "other.pem", "check_hostname": False, "verify_mode": "none"}},
    *({"ssl": value} for value in CONTEXTS),
]
MYSQL_MODES = [
    *({"ssl_mode": mode} for mode in ("DISABLED", "REQUIRED")),
    *(
        {"ssl_mode": mode, "ssl": {"ca": roots}}
        for mode in ("VERIFY_CA", "VERIFY_IDENTITY")
        for roots in ("ca.pem", "other.pem")
    ),
]
# With MariaDB's library, older versions have no `ssl_mode`.
MYSQLCLIENT = [{}, *MYSQL_MAPPINGS, *(MYSQL_MODES if MySQLdb.version_info >= (2, 2) else [])]


# Each of these returns the URL for the binary, and a function that connects as the application does.
async def of_engine(url, options):
    is_async = "asyncpg" in url
    engine = (create_async_engine if is_async else create_engine)(url, connect_args=options, poolclass=NullPool)
    return await urls.read_pool(engine, True), engine.connect


async def of_engine_url(url, options):
    return await of_engine(f"{url}?{urlencode(options)}", {})


async def of_psycopg(url, options):
    conninfo = f"{url}?{urlencode(options)}"
    pool = psycopg_pool.ConnectionPool(conninfo, open=False)
    return await urls.read_pool(pool, True), partial(psycopg.connect, conninfo)


async def of_psycopg2(pairs, options):
    pool = psycopg2.pool.ThreadedConnectionPool(0, 1, pairs, **options)
    return await urls.read_pool(pool, True), pool.getconn


async def of_asyncpg(url, options):
    return await urls.read_pool(asyncpg.create_pool(url, **options), True), partial(asyncpg.connect, url, **options)


async def of_asyncpg_url(url, options):
    return await of_asyncpg(f"{url}?{urlencode(options)}", {})


async def of_aiomysql(url, options):
    given = drivers.address(url, "db") | options
    return await urls.read_pool(await aiomysql.create_pool(0, **given), True), partial(aiomysql.connect, **given)


async def of_django(url, options):
    fields = {name.upper(): value for name, value in drivers.address(url, "name").items()}
    database = {"ENGINE": f"django.db.backends.{urlsplit(url).scheme}", "OPTIONS": options, **fields}
    connection = django.db.utils.ConnectionHandler({"default": database})["default"]
    return urls.of_django(connection), partial(connection.Database.connect, **connection.get_connection_params())


async def of_django_with_pymysql(url, options):
    """`install_as_MySQLdb` would replace mysqlclient for the whole process."""
    given = drivers.address(url) | options
    connection = SimpleNamespace(vendor="mysql", Database=pymysql, get_connection_params=given.copy)
    return urls.of_django(connection), partial(pymysql.connect, **given)


TABLES = {
    "postgres": [
        (of_psycopg, "postgresql://{address}", LIBPQ),
        (of_psycopg, "postgres://postgres@{host}:{port},{host}:{port}/postgres", LIBPQ[3:4]),
        (of_psycopg2, "host={host} port={port} user=postgres dbname='postgres'", LIBPQ),
        (of_psycopg2, "host={folder} port={port} user=postgres", LIBPQ[:4]),
        (of_engine_url, "postgresql+psycopg2://{address}", LIBPQ),
        (of_django, "postgresql://{address}", LIBPQ),
        (of_asyncpg_url, "postgresql://{address}", LIBPQ),
        (of_asyncpg, "postgres://{address}?sslmode=verify-full&sslrootcert=other.pem", ASYNCPG),
        (of_asyncpg, "postgres://{address}?sslrootcert=ca.pem", ASYNCPG),
        (of_asyncpg, "postgres://{address}?dbname=missing&user=nobody", [{}]),
        (of_asyncpg, "postgres://nobody@{host}:{port}/missing", [{"user": "postgres", "database": "postgres"}]),
        (of_engine, "postgresql+asyncpg://{address}", ASYNCPG),
        (of_engine, "postgresql+pg8000://{address}", [{}, *PG8000]),
    ],
    "mysql": [
        (of_engine, "mysql+pymysql://{address}", PYMYSQL),
        (of_engine_url, "mysql+pymysql://{address}", [{"ssl_ca": "ca.pem", "ssl_check_hostname": "false"}]),
        (of_engine, "mysql+pymysql://{address}?unix_socket={folder}/s", [{}]),
        (of_django_with_pymysql, "mysql://{address}", PYMYSQL),
        (of_engine, "mysql+mysqldb://{address}", MYSQLCLIENT),
        (of_django, "mysql://{address}", MYSQLCLIENT),
        (of_engine, "mysql+mysqlconnector://{address}", [*MYSQL_KEYWORDS, {"tls_versions": ["TLSv1.3"]}]),
        (of_aiomysql, "mysql://{address}", [{}, *({"ssl": value} for value in CONTEXTS)]),
    ],
}


def write_certificates(server):
    def openssl(arguments):
        subprocess.run(["openssl", *arguments.split()], check=True, capture_output=True)

    for key in ("key.pem", "ca.key", "other.key"):
        openssl(f"genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {key}")
    for name in ("ca", "other"):
        openssl(f"req -x509 -key {name}.key -subj /CN={name} -addext keyUsage=keyCertSign -out {name}.pem")
    for name, kind, host in [("valid", "IP", HOST), ("misnamed", "DNS", "db.invalid")]:
        extensions = f"-addext subjectAltName={kind}:{host} -addext basicConstraints=CA:FALSE"
        openssl(f"req -x509 -key key.pem -CA ca.pem -CAkey ca.key -subj /CN={host} {extensions} -out {name}.pem")

    shutil.copy("key.pem", "server.key")
    if server.user:
        shutil.chown("server.key", server.user)


def reconfigure(server, dialect, kind):
    """Of an option that is repeated, the last counts."""
    folder = server.folder
    certificate = f"{folder}/{'misnamed' if kind == 'misnamed' else 'valid'}.pem"
    version = "TLSv1.2" if kind == "misnamed" else "TLSv1.3"
    if dialect == "postgres":
        server.command += ["--ssl=on", f"--ssl_cert_file={certificate}", f"--ssl_key_file={folder}/server.key"]
        server.command += [f"--ssl_ca_file={folder}/ca.pem", f"--ssl_max_protocol_version={version}"]
    else:
        server.command += [f"--ssl-cert={certificate}", f"--ssl-key={folder}/server.key"]
        server.command += [f"--ssl-ca={folder}/ca.pem", f"--tls-version={version}"]

    if kind == "mutual" and dialect == "postgres":
        Path("data/pg_hba.conf").write_text("local all all trust\nhostssl all all all trust clientcert=verify-ca\n")
        server.url += "?sslcert=valid.pem&sslkey=key.pem"
    server.restart()
    if kind == "mutual" and dialect == "mysql":
        query(server.url, f"ALTER USER IF EXISTS root@localhost, root@'{HOST}' REQUIRE X509")


async def driver_error(connect):
    try:
        connection = await resolve(connect())
    except Exception as error:  # noqa: BLE001
        return repr(error)
    await resolve(getattr(connection, "ensure_closed", connection.close)())
    return None


def binary_error(url):
    command = [os.environ["SENDOFF_TEST_BINARY"], "subscribers", "--store", url]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=drivers.PATIENCE_SECONDS)
    return done.stderr if done.returncode else None


def asks_for_tls(options):
    return bool(options) and not options.get("ssl_disabled") and options.get("ssl_mode") != "DISABLED"


async def differences(server, dialect, kind):
    parts = urlsplit(server.url)
    names = {"address": parts.netloc + parts.path, "host": HOST, "port": parts.port, "folder": server.folder}
    ask_binary = cache(binary_error)

    found = []
    for describe, form, table in TABLES[dialect]:
        for options in table:
            url, connect = await describe(form.format(**names), dict(options))
            # Before the binary runs, so that a fault sends it to no other server.
            assert str(parts.port) in url

            refusal = await driver_error(connect)
            if kind == "plain" and dialect == "mysql" and asks_for_tls(options):
                # Some drivers silently go without TLS here. The binary must not.
                refusal = refusal or "the server has no TLS"
            if bool(refusal) != bool(ask_binary(url)):
                who = "driver" if refusal else "binary"
                reason = refusal or ask_binary(url)
                found.append(f"{kind}: {describe.__name__} {form} {options}: only the {who} fails: {reason!r}")
    return found


@pytest.mark.parametrize("dialect", TABLES)
def test_the_binary_connects_where_the_driver_does(dialect):
    found = []
    with private_server(dialect) as server, pytest.MonkeyPatch.context() as patch:
        patch.chdir(server.folder)
        patch.setenv("HOME", server.folder)
        write_certificates(server)
        if dialect == "mysql":
            query(server.url, "CREATE DATABASE shop")
            server.url = server.url.removesuffix("mysql") + "shop"
        subprocess.run([os.environ["SENDOFF_TEST_BINARY"], "migrate", "--store", server.url], check=True)

        for kind in SERVERS:
            if kind != "plain":
                reconfigure(server, dialect, kind)
            found += asyncio.run(differences(server, dialect, kind))
    assert not found, "\n".join(found)
