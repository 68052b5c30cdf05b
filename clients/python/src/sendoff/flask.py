"""A worker for Flask-SQLAlchemy."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from flask import g, has_app_context
from sqlalchemy import event

from ._worker import blocking, pools
from ._worker.context import Context
from ._worker.handling import Around, Hooks
from ._worker.hook_settings import is_setting
from ._worker.subscriber import Subscriber

__all__ = ["Worker"]

# What each message of the present application context has left in `g`.
_leftovers: ContextVar[list[dict[str, object]]] = ContextVar("sendoff.flask.leftovers")


class Worker(blocking.Worker):
    """Runs hooks and handlers in an application context, where `db.session` is their transaction."""

    def __init__(self, app: Any, db: Any, **options: Any) -> None:
        super().__init__(self._session, **options)
        self._app, self._db = app, db
        with app.app_context():
            self._pool = db.engine

    def drain(self, connection: Any = None, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        with self._session() as session:
            return super().drain(session if connection is None else connection, advance=advance, attempt=attempt)

    def run_tick(
        self, name: str, connection: Any = None, /, *, at: datetime, since: datetime | None = None, attempt: int = 1
    ) -> int:
        with self._session() as session:
            connection = session if connection is None else connection
            return super().run_tick(name, connection, at=at, since=since, attempt=attempt)

    def _request_scope(self, subscriber: Subscriber) -> AbstractContextManager[object]:
        return self._session()

    def _hooks(self) -> Hooks:
        hooks = (self.around, self.around_transaction)
        return Hooks(*(hook and partial(_keeping_settings, self._db.session, hook) for hook in hooks))

    @contextmanager
    def _message_scope(self) -> Iterator[None]:
        """A hook may choose a tenant, so nothing that its message puts in `g` may reach the next one."""
        if not self._has_hooks:
            yield
            return

        values = vars(g)
        before = dict(values)
        try:
            yield
        finally:
            added = {name: value for name, value in values.items() if before.get(name) is not value}
            values.clear()
            values.update(before)
            if added:
                _leftovers.get([]).append(added)

    def _has_connection(self) -> bool:
        return pools.is_session_in_use(self._db.session)

    def _may_have_write_lock(self) -> bool:
        return pools.may_have_write_lock(self._db.session)

    @contextmanager
    def _session(self) -> Iterator[Any]:
        with ExitStack() as stack:
            # A nested context would have another session.
            if not has_app_context():
                leftovers: list[dict[str, object]] = []
                stack.callback(_leftovers.reset, _leftovers.set(leftovers))
                stack.callback(self._tear_down, leftovers)
                stack.enter_context(self._app.app_context())
            yield self._db.session()

    def _tear_down(self, leftovers: list[dict[str, object]]) -> None:
        """The application's teardown may close the session, so it sees the messages' values only after their commit."""
        for values in leftovers:
            with self._app.app_context():
                vars(g).update(values)

    _lend_pool = _test_pool = _session


@contextmanager
def _keeping_settings(scoped_session: Any, hook: Around, context: Context) -> Iterator[None]:
    """Repeats the hook's settings in each later transaction, because a call may commit or close its session."""
    session = scoped_session()
    settings: list[tuple[Any, str, Any]] = []
    is_starting = True

    def record(connection: Any, _: Any, statement: str, parameters: Any, __: Any, many: bool) -> None:
        if is_starting and not many and is_setting(statement):
            settings.append((connection.engine, statement, parameters))

    def watch(connection: Any) -> None:
        if is_starting and not event.contains(connection, "after_cursor_execute", record):
            event.listen(connection, "after_cursor_execute", record)
            stack.callback(event.remove, connection, "after_cursor_execute", record)

    def restore(_: Any, transaction: Any, connection: Any) -> None:
        if not transaction.nested:
            for engine, statement, parameters in settings.copy():
                if engine is connection.engine:
                    connection.exec_driver_sql(statement, parameters)
        watch(connection)

    with ExitStack() as stack:
        event.listen(session, "after_begin", restore)
        stack.callback(event.remove, session, "after_begin", restore)
        if session.in_transaction():
            watch(session.connection())

        stack.enter_context(hook(context))
        is_starting = False
        yield
