"""A worker that uses Django's connections."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from datetime import timedelta
from typing import Any
from urllib.parse import quote, urlencode

from django.db import DEFAULT_DB_ALIAS, close_old_connections, connections, reset_queries
from django.utils import timezone, translation
from django.utils.module_loading import autodiscover_modules

from .._errors import InvalidInput, SendoffError
from .._worker import blocking
from .._worker.subscriber import Handler

# The OPTIONS that say where and how to connect. The others are for the driver or for Django.
_POSTGRES_OPTIONS = ("host", "hostaddr", "port", "service", "passfile", "options", "target_session_attrs")
_POSTGRES_TLS_OPTIONS = ("sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "sslcrl", "channel_binding")
_MYSQL_OPTIONS = {"unix_socket": "socket", "read_default_file": "defaults-file", "ssl_mode": "ssl-mode"}
_MYSQL_TLS_OPTIONS = ("ca", "capath", "cert", "key", "cipher")


class Worker(blocking.Worker):
    """Takes its connections and its store from DATABASES, and imports each installed application's `subscribers`."""

    def __init__(self, using: str = DEFAULT_DB_ALIAS, **options: Any) -> None:
        super().__init__(self._connection, **options)
        self.using = using

    def start(self) -> None:
        autodiscover_modules("subscribers")
        try:
            super().start()
        except SendoffError as error:
            error.args = (str(error).replace("`sendoff migrate`", "`manage.py migrate`"),)
            raise

    def drain(self, connection: Any = None, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        autodiscover_modules("subscribers")
        with locale_restored():
            return super().drain(
                connections[self.using] if connection is None else connection, advance=advance, attempt=attempt
            )

    def _adopt(self, handler: Handler) -> Handler:
        checked = super()._adopt(handler)

        def apply(*arguments: object) -> object:
            # An earlier handler may have activated others. They stay active for its `on_commit` callbacks.
            timezone.deactivate()
            translation.deactivate()
            return checked(*arguments)

        return apply

    @contextmanager
    def _connection(self) -> Iterator[Any]:
        # Django does this around each request.
        reset_queries()
        close_old_connections()
        try:
            yield connections[self.using]
        finally:
            close_old_connections()

    @contextmanager
    def _lend_pool(self) -> Iterator[Any]:
        reset_queries()
        try:
            yield connections[self.using]
        finally:
            # With CONN_MAX_AGE, each of up to 1,000 threads would keep one.
            connections.close_all()

    def _release_connection(self) -> bool:
        if connections[self.using].in_atomic_block:
            raise InvalidInput("the handler's transaction could not commit inside atomic()")
        connections[self.using].close()
        return True

    def _test_pool(self) -> AbstractContextManager[Any]:
        return nullcontext(connections[self.using])

    def _clean_up(self) -> None:
        connections.close_all()

    def _pool_size(self) -> int | None:
        return getattr(getattr(connections[self.using], "pool", None), "max_size", None)

    def _default_store(self) -> str:
        connection = connections[self.using]
        database = connection.settings_dict
        options = database["OPTIONS"]
        if connection.vendor == "sqlite":
            if connection.is_in_memory_db():
                raise InvalidInput("a relay cannot read a database in memory; in tests, use drain or set TEST's NAME")
            return f"sqlite:{database['NAME']}"
        host, port = database["HOST"], database["PORT"]
        if connection.vendor == "postgresql":
            # libpq's parameters can also name a socket's folder, or several hosts.
            query = {"host": host, "port": port, "user": database["USER"], "password": database["PASSWORD"]}
            query |= {name: options[name] for name in _POSTGRES_OPTIONS + _POSTGRES_TLS_OPTIONS if name in options}
            if role := options.get("assume_role"):
                escaped = role.replace("\\", "\\\\").replace(" ", "\\ ")
                query["options"] = f"{options.get('options', '')} -c role={escaped}"
            return _url("postgres://", database["NAME"], query)
        if connection.vendor != "mysql":
            raise InvalidInput(f"Sendoff runs on PostgreSQL, MySQL and SQLite, not on {connection.vendor}")
        query = {ours: options.get(theirs) for theirs, ours in _MYSQL_OPTIONS.items()}
        query["ssl-mode"] = (query["ssl-mode"] or "").lower()
        query |= {f"ssl-{name}": (options.get("ssl") or {}).get(name) for name in _MYSQL_TLS_OPTIONS}
        if host.startswith("/"):
            query["socket"], host = host, ""
        login = ":".join(quote(part, safe="") for part in (database["USER"], database["PASSWORD"]) if part)
        address = (f"[{host}]" if ":" in host else host or "localhost") + (f":{port}" if port else "")
        authority = f"{login}@{address}" if login else address if host else ""
        return _url(f"mysql://{authority}", database["NAME"], query)


@contextmanager
def locale_restored() -> Iterator[None]:
    zone, language = timezone.get_current_timezone(), translation.get_language()
    try:
        yield
    finally:
        # Activating the defaults would hide later changes of the settings.
        timezone.deactivate()
        translation.deactivate()
        if timezone.get_current_timezone() != zone:
            timezone.activate(zone)
        if language is None:
            translation.deactivate_all()
        elif translation.get_language() != language:
            translation.activate(language)


def _url(start: str, name: str, query: dict[str, Any]) -> str:
    given = urlencode({key: value for key, value in query.items() if value}, quote_via=quote)
    return f"{start}/{quote(name or '', safe='')}?{given}".removesuffix("?")
