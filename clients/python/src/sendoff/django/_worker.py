"""A worker that uses Django's connections."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from datetime import datetime, timedelta
from functools import partial
from traceback import walk_stack
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction
from django import VERSION
from django.conf import settings
from django.core.cache import caches
from django.db import DEFAULT_DB_ALIAS, Error, close_old_connections, connections, reset_queries
from django.urls import set_script_prefix
from django.utils import timezone, translation
from django.utils.module_loading import autodiscover_modules

from .._atomic_blocks import refusing_open_blocks
from .._errors import InvalidInput, SendoffError
from .._log import log
from .._worker import blocking, lost_connections, urls
from .._worker.context import Context
from .._worker.handling import STALE_CONNECTIONS_MAX, Around, Hooks
from .._worker.subscriber import Handler, Subscriber
from ._hook_settings import keeping_settings

_DURABLE_REFUSAL = "A durable atomic block cannot be nested"
_DURABLE_ADVICE = "The handler runs in atomic(); use transaction=False to let it commit by itself."

_is_in_request: ContextVar[bool] = ContextVar("sendoff.django.request", default=False)


class Worker(blocking.Worker):
    """Takes its connections and its store from DATABASES, and imports each installed application's `subscribers`.

    It runs handlers in `transaction.atomic()`, with the default time zone and language.
    `sendoff.django.Worker(using, ...)` makes a worker for another database.

    Django refuses `atomic(durable=True)` inside a handler's transaction. Subscribe such code with `transaction=False`;
    its writes can then be repeated. If a handler leaves an `atomic` block open, the worker rolls that block back, and
    the attempt fails.

    A subscriber may be an `async def` function. Its ORM calls, such as `acreate`, run in the handler's transaction.
    Call `sendoff.send` and `context.transaction` from it through `sync_to_async`.

    While Django's test runner or pytest-django loads test files, `DATABASES` still names your real database. So if one
    of those files imports `wsgi.py`, `worker.start()` only logs a warning.
    """

    def __init__(self, using: str = DEFAULT_DB_ALIAS, **options: Any) -> None:
        super().__init__(self._connection, **options)
        self.using = using

    def start(self) -> None:
        if _is_loading_tests():
            # DATABASES still names the real database, whose messages would be handled with the tests' settings.
            log.warning("the worker does not start while tests are being loaded; call drain or start in a test")
            return

        self._discover()
        try:
            super().start()
        except SendoffError as error:
            error.args = (str(error).replace("`sendoff migrate`", "`manage.py migrate`"),)
            raise

    def drain(self, connection: Any = None, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        self._discover()
        with locale_restored():
            return super().drain(
                connections[self.using] if connection is None else connection, advance=advance, attempt=attempt
            )

    def run_tick(
        self, name: str, connection: Any = None, /, *, at: datetime, since: datetime | None = None, attempt: int = 1
    ) -> int:
        self._discover()
        connection = connections[self.using] if connection is None else connection
        with locale_restored():
            return super().run_tick(name, connection, at=at, since=since, attempt=attempt)

    def _discover(self) -> None:
        autodiscover_modules("subscribers")
        if VERSION >= (6, 0):
            from django.tasks import task_backends

            for backend in task_backends.all():
                if hasattr(backend, "_subscribe_sendoff"):
                    backend._subscribe_sendoff(self)

    def _adopt(self, handler: Handler) -> Handler:
        # Django's asynchronous queries then come back to this thread, and so to its transaction.
        checked = async_to_sync(handler) if iscoroutinefunction(handler) else super()._adopt(handler)

        def apply(*arguments: object) -> object:
            with _advising_on_durable_blocks(self.using):
                return checked(*arguments)

        return apply

    def _hooks(self) -> Hooks:
        around, around_transaction = (
            hook and partial(self._on_live_connection, hook) for hook in (self.around, self.around_transaction)
        )

        # Only the outermost hook resets the locale, so that the handler keeps what either hook activates.
        if around_transaction:
            return Hooks(around, partial(_in_default_locale, around_transaction))
        return Hooks(partial(_in_default_locale, around), None)

    @contextmanager
    def _on_live_connection(self, hook: Around, context: Context) -> Iterator[None]:
        """After a database restart, each dead connection in the pool would otherwise cost the message an attempt."""
        with ExitStack() as stack:
            for tries_left in reversed(range(STALE_CONNECTIONS_MAX)):
                try:
                    stack.enter_context(keeping_settings(hook, context))
                    break
                except Error:
                    if not (tries_left and _close_dead_connections()):
                        raise
            yield

    @contextmanager
    def _message_scope(self) -> Iterator[None]:
        """django-tenants keeps the tenant on Django's connection object, and relies on its middleware to reset it."""
        if not self._has_hooks:
            yield
            return

        tenants = {connection.alias: connection.tenant for connection in _connections_with_tenants()}
        try:
            yield
        finally:
            for connection in _connections_with_tenants():
                if connection.alias not in tenants:
                    connection.set_schema_to_public()
                elif connection.tenant is not tenants[connection.alias]:
                    connection.set_tenant(tenants[connection.alias])

    @contextmanager
    def _request_scope(self, subscriber: Subscriber) -> Iterator[None]:
        try:
            with _as_request(), self._message_scope():
                yield
        finally:
            if not subscriber.transaction:
                # With CONN_MAX_AGE, each of up to 1,000 threads would keep one.
                connections.close_all()

    def _has_connection(self) -> bool:
        return connections[self.using].connection is not None

    @contextmanager
    def _connection(self) -> Iterator[Any]:
        connection = connections[self.using]
        if not _is_in_request.get():
            # The worker's own checks get a request of their own.
            with _as_request():
                yield connection
            return

        if connection.in_atomic_block:
            raise InvalidInput("around_transaction must not enclose the handler in atomic(); use around for that")

        # As in a request, a hook keeps its connection until it has ended, so that it can undo its settings.
        is_shared = self._has_hooks and self._has_connection()
        try:
            with refusing_open_blocks():
                yield connection
        except Exception:
            if is_shared:
                _close_dead_connections()
            raise
        finally:
            if not is_shared:
                connection.close_if_unusable_or_obsolete()

    def _release_connection(self) -> bool:
        if connections[self.using].in_atomic_block:
            raise InvalidInput("the handler's transaction could not commit inside atomic()")

        if self._has_hooks and self._has_connection():
            # A pool would hand a hook's settings to another thread.
            # Without a pool, no other thread can be waiting for this connection.
            return self._pool_size() is None

        connections[self.using].close()
        return True

    @contextmanager
    def _lend_pool(self) -> Iterator[Any]:
        with refusing_open_blocks():
            yield connections[self.using]

    _test_pool = _lend_pool

    def _clean_up(self) -> None:
        connections.close_all()

    def _discard_dead_connections(self) -> None:
        for connection in connections.all():
            lost_connections.discard_dead(getattr(connection, "pool", None))

    def _pool_size(self) -> int | None:
        return getattr(getattr(connections[self.using], "pool", None), "max_size", None)

    async def _read_pool_url(self, calls_hooks: bool) -> str | None:
        return urls.of_django(connections[self.using])

    async def _relay_environment(self) -> dict[str, str]:
        if self.store:
            return await super()._relay_environment()
        # DATABASES takes precedence over SENDOFF_STORE and the configuration file.
        try:
            url = urls.of_django(connections[self.using])
        except urls.Inexpressible as error:
            raise error.asking_for_store() from None
        return self._environment(url, url)


@contextmanager
def _as_request() -> Iterator[None]:
    """Does what Django does around a request and its middleware."""
    close_old_connections()
    reset_queries()
    # The prefix belongs to a thread, but Django caches MEDIA_URL and STATIC_URL with it for the whole process.
    set_script_prefix(settings.FORCE_SCRIPT_NAME or "/")

    token = _is_in_request.set(True)
    try:
        with refusing_open_blocks():
            yield
    finally:
        _is_in_request.reset(token)
        close_old_connections()
        caches.close_all()


def _close_dead_connections() -> bool:
    """Returns whether there were any."""
    opened = [one for one in connections.all(initialized_only=True) if one.connection is not None]
    dead = [one for one in opened if not one.in_atomic_block and not one.is_usable()]

    for connection in dead:
        connection.close()
    return bool(dead)


def _connections_with_tenants() -> list[Any]:
    return [connection for connection in connections.all(initialized_only=True) if hasattr(connection, "set_tenant")]


def _in_default_locale(hook: Around | None, context: Context) -> Any:
    # An earlier handler may have activated others. They stay active for its `on_commit` callbacks.
    timezone.deactivate()
    translation.deactivate()
    return hook(context) if hook else nullcontext()


def _is_loading_tests() -> bool:
    """Whether a test runner is importing test files. The runners have no flag for that, so this reads the stack."""
    for frame, _ in walk_stack(sys._getframe()):
        caller = (frame.f_globals.get("__name__"), frame.f_code.co_name)
        if caller == ("django.test.runner", "build_suite"):
            return True
        # Without this plugin, pytest does not switch to another database later.
        if caller == ("_pytest.pathlib", "import_path") and "pytest_django" in sys.modules:
            return True
    return False


@contextmanager
def _advising_on_durable_blocks(using: str) -> Iterator[None]:
    """Django's refusal is right, because the block could not commit. But its traceback does not show the outer block."""
    try:
        yield
    except RuntimeError as error:
        match error.args:
            case [str(text)] if text.startswith(_DURABLE_REFUSAL):
                if any(not block._from_testcase for block in connections[using].atomic_blocks):
                    error.args = (f"{text} {_DURABLE_ADVICE}",)
        raise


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
