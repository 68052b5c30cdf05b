"""A pool's URL means to the relay what the pool's settings mean to its driver."""

import ssl
from importlib import import_module
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import drivers
import pytest
from drivers import wait
from processes import eventually
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.pool import NullPool

import sendoff.django
from sendoff._worker.urls import Inexpressible, of_django, of_pool


def url(scheme, **connect_args):
    return wait(of_pool(create_engine(f"{scheme}://u:p%40@127.0.0.1/d", connect_args=connect_args)))


def check_handles_a_message(worker, store):
    seen = []
    worker.subscribe("s", "t", lambda _, message: seen.append(message))
    store.run("send", "--topic", "t", "{}")
    wait(worker.start())
    try:
        eventually(lambda: seen)
    finally:
        wait(worker.stop())


def test_an_engines_connect_args_keep_their_tls():
    assert "sslmode=verify-full" in url("postgresql+psycopg2", sslmode="verify-full")
    assert "ssl=verify-full" in url("postgresql+asyncpg", ssl=True)
    assert "ssl_mode=verify_identity" in url("mysql+pymysql", ssl={"ca": "ca.pem"})
    assert url("postgresql+pg8000", ssl_context=ssl.create_default_context()) is None


def test_sockets_hosts_and_passwords_follow_the_driver():
    async def token():
        return "fresh"

    assert "host=%2Fpg&port=7" in url("postgresql+pg8000", unix_sock="/pg/.s.PGSQL.7")
    assert "host=a%2Cb" in url("postgresql+asyncpg", host=["a", "b"])
    assert "application_name=a%20b" in url("postgresql+asyncpg", dsn="postgres://?application_name=a+b")
    assert url("postgresql+asyncpg", password=token).endswith("password=fresh")
    assert url("mysql+mysqlconnector", failover=[{"host": "b"}]) is None


@drivers.with_sqlalchemy_2
def test_psycopgs_pool_may_get_its_settings_from_a_function(new_store):
    from psycopg_pool import ConnectionPool

    store = new_store("postgres").prepare()
    with ConnectionPool(lambda: store.url, open=False) as pool:
        check_handles_a_message(sendoff.Worker(pool), store)


@pytest.mark.parametrize("name", ["pymysql", "aiomysql", "mysqldb", "mysqlconnector", "django"])
def test_the_address_may_be_in_an_option_file(new_store, tmp_path, name):
    store, file = new_store("mysql").prepare(), tmp_path / "my.cnf"
    address = drivers.address(store.url)
    file.write_text("[client]\n" + "".join(f"{option} = {value}\n" for option, value in address.items() if value))
    options = {"option_files" if name == "mysqlconnector" else "read_default_file": str(file)}
    if name == "django":
        drivers.Django(name, "mysql").connect(store.url).settings_dict.update(HOST="", PORT="", OPTIONS=options)
        worker = sendoff.django.Worker(store.url)
    else:
        create, module = (create_async_engine, sendoff.aio) if name == "aiomysql" else (create_engine, sendoff)
        worker = module.Worker(create(f"mysql+{name}://{address['user']}@", connect_args=options, poolclass=NullPool))
    # Before the start, so that a fault sends no relay to another server.
    assert f"@{address['host']}:{address['port']}/{address['database']}" in wait(worker._pool_url())
    check_handles_a_message(worker, store)


@pytest.mark.parametrize(
    ("package", "options", "query", "ignored"),
    [
        ("pymysql", {"ssl_ca": "c", "ssl_verify_identity": True}, "ssl_ca=c&ssl_mode=verify_identity", None),
        ("pymysql", {"ssl_ca": "c", "ssl_verify_cert": True}, "ssl_ca=c&ssl_mode=verify_ca", None),
        ("pymysql", {"ssl_verify_cert": "required"}, "ssl_mode=verify_identity", None),
        ("pymysql", {"ssl_ca": "c"}, "ssl_mode=required", None),
        ("pymysql", {"ssl_ca": "c", "ssl_disabled": True}, "", None),
        ("pymysql", {"ssl": {"ca": "c"}}, "ssl_ca=c&ssl_mode=verify_identity", None),
        ("pymysql", {"ssl": {"verify_mode": True}}, "ssl_mode=verify_identity", None),
        ("pymysql", {"ssl": {"check_hostname": False}}, "ssl_mode=required", None),
        ("pymysql", {"ssl_key": "k", "ssl_key_password": "p"}, "ssl_mode=required", "ssl_key_password"),
        ("pymysql", {"unix_socket": "s", "ssl_verify_cert": True}, "unix_socket=s", "ssl_verify_cert"),
        ("mysql.connector", {"tls_versions": ["TLSv1.3"]}, "ssl_mode=required&tls_version=TLSv1.3", None),
        ("mysql.connector", {"tls_ciphersuites": ["a"]}, "ssl_mode=required", "tls_ciphersuites"),
        ("MySQLdb", {"ssl_mode": "VERIFY_IDENTITY", "ssl": {"ca": "c"}}, "ssl_ca=c&ssl_mode=verify_identity", None),
        ("psycopg", {"require_auth": "md5", "sslcrldir": "d"}, "require_auth=md5&sslcrldir=d", None),
        ("psycopg", {"ssl_min_protocol_version": "TLSv1.3"}, "ssl_min_protocol_version=TLSv1.3", None),
        ("psycopg", {"sslcertmode": "require"}, "", "sslcertmode"),
    ],
)
def test_djangos_tls_options_are_kept_or_named(caplog, package, options, query, ignored):
    connection = SimpleNamespace(
        vendor="postgresql" if package == "psycopg" else "mysql",
        Database=import_module(package),
        settings_dict={"OPTIONS": options},
        get_connection_params=options.copy,
    )
    assert sorted(parse_qsl(urlsplit(of_django(connection)).query)) == parse_qsl(query)
    assert [record.args[0] for record in caplog.records] == ([ignored] if ignored else [])


@pytest.mark.parametrize("options", [{"gssencmode": "require"}, {"requirepeer": "postgres"}])
def test_django_needs_store_for_a_check_of_the_server_that_the_relay_lacks(options):
    connection = SimpleNamespace(vendor="postgresql", get_connection_params=options.copy)
    with pytest.raises(Inexpressible, match=next(iter(options))):
        of_django(connection)


def test_a_store_is_told_how_much_the_pools_context_checks():
    engine = create_async_engine("postgresql+asyncpg://127.0.0.1", connect_args={"ssl": ssl.create_default_context()})
    worker = sendoff.aio.Worker(engine, store="postgres://127.0.0.1/shop")
    assert wait(worker._relay_environment())["SENDOFF_POOL_TLS"] == "verify-full"


def test_the_start_names_a_setting_that_needs_store():
    engine = create_async_engine("postgresql+asyncpg://127.0.0.1", connect_args={"ssl": ssl.create_default_context()})
    with pytest.raises(sendoff.SendoffError, match="SSLContext.*pass store"):
        wait(sendoff.aio.Worker(engine).start())
