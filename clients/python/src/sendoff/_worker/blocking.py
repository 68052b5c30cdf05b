"""The worker for synchronous connections."""

import inspect
import logging
import os
import queue
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from datetime import datetime, timedelta
from typing import Any, Self

from .. import _values
from .._drivers import check_synchronous, run
from .._errors import InvalidInput, without_locals
from .._log import log
from .._message import Message
from .._once import entering
from . import exits, forks, pool_processes, pools, servers, wakeup
from .base import STOP_TIMEOUT, BaseWorker
from .drain import drain
from .handling import Resources
from .handover import Handover
from .signals import SIGNAL_CHECK_SECONDS, on_signal
from .subscriber import Handler, Subscriber
from .threads import Threads
from .turns import EndTurn, Turns

# gunicorn and Kubernetes kill a process 30 s after asking it to stop.
_EXIT_TIMEOUT = timedelta(seconds=25)
_THREAD_END_SECONDS_MAX = 10


class Worker(BaseWorker):
    """Runs subscribers on threads of this process, with the relay as its child.

    The first argument is a pool, a SQLAlchemy engine, a `sessionmaker` or, with `store`, a function that opens a
    connection. `store` also takes SQLAlchemy's URLs, including those for SQLite.

    ## Handlers

    Call `subscribe(name, topics, handler, ...)` before `start()`. Without `handler`, it is a decorator. `topics` is a
    pattern or a list of them. `start()` raises for a bad configuration. `with worker:` starts and stops the worker, and
    `run()` keeps it running until SIGINT or SIGTERM. Use `is_ready` in a readiness check.

    `schedule(name, handler, cron=..., zone=...)` adds a schedule, and is a decorator in the same way. `zone` takes a
    name or a `ZoneInfo`. The handler and `on_give_up` get a `Tick` instead of the message. The tick's id is
    `context.message.id`.

    A handler with a third parameter gets a `Context`, which `Context.current()` returns too. The third parameter must
    have no default, and decorators must use `functools.wraps`. Under a decorator, name the parameter `context` or
    annotate it as `Context`. Otherwise, for a handler with a transaction, the worker first assumes that the decorator
    supplies the argument, and the decorator sees one `TypeError`.

    Each attempt starts with empty context variables, a new SQLAlchemy session and a new thread. With
    `batch_max`, the messages of one transaction share the thread and the session. They also share Flask's `g`, unless
    the worker has a hook. The session's objects expire between those messages. The worker calls `before_commit`
    listeners and flushes the session inside `around`.

    With `transaction=False`, a handler gets the worker's first argument, or Django's connection or Flask's session.
    Those two keep a connection from their first query on, so `close()` them before a slow call.

    ## Timeouts

    A thread cannot be stopped, but can watch the event `context.cancelled`, which is set at a timeout and when the
    message is aborted. At a timeout, the worker ends the database session, so later writes fail. With sqlite3, that
    needs `check_same_thread=False`; otherwise the database stays locked until the handler returns.

    In a transaction, a thread that hangs keeps its place in any pool but psycopg's, so give network calls timeouts of
    their own. One message can leave at most two threads hanging; its further attempts fail at once. A subscriber gets
    no new messages while more than 8 of its threads hang. That limit is lower if the pool has fewer connections to
    spare. The subscriber then shows as `stuck`. Other subscribers go on while the pool has connections.

    ## Threads

    Each attempt has a new thread, so `threading.local` values start empty. After the attempt:

    - Django's connections move to the next thread, and last until `CONN_MAX_AGE`. With `transaction=False`, they are
      closed instead.
    - A connection of SQLAlchemy's `SingletonThreadPool` moves to the next thread.
    - The worker calls `remove()` on a `scoped_session`.
    - A connection or client in your own `threading.local` is dropped. Use a pool to avoid connecting for each message.

    Create such engines and scoped sessions before the worker starts, because it looks for them only then.

    With sqlite3's default `check_same_thread=True`, a connection cannot move. If the worker's pool or a
    `SingletonThreadPool` keeps such a connection, the worker reuses the thread, and `threading.local` values reach the
    next message. Pass `check_same_thread=False` to avoid that.

    ## Isolation

    The option `isolation` overrides the level of your pool, engine or `DATABASES`.

    A handler has a real transaction even if its SQLAlchemy engine is in `AUTOCOMMIT` mode. The connection returns to
    that mode afterwards. A database refuses to change the level after a transaction's first query. If a SQLAlchemy
    listener runs a query at each begin, set the engine's `isolation_level` instead.

    ## Hooks

    `around(context)` and `around_transaction(context)` each return a context manager. In Django and Flask, both hooks
    share the handler's connection.

    - As in middleware, undo a `SET` when the hook ends, if connections are persistent or pooled. The worker itself
      restores Flask's `g` and the tenant of django-tenants after each message.
    - A call may close or lose that connection. The worker then repeats the hooks' settings on the next one: each `SET`,
      `RESET`, `USE`, `PRAGMA`, `set_config` and `SELECT` without `FROM`. In Flask, it does so in each new transaction,
      so `SET LOCAL` lasts for the whole call. If Flask's session loses its connection in a transaction, the call is
      repeated.
    - With Django's pool, do not close a connection that has a hook's `SET`. As in a request, the pool would pass that
      setting on.
    - Outside Flask, a scoped session gets no settings again. Make them in its `after_begin` listener, or keep the
      session open.
    - A query on a SQLAlchemy session begins its transaction. If `around_transaction` queries, set the engine's
      `isolation_level` instead of the option `isolation`.

    ## Logs

    The logger `sendoff` reports handlers' failures. If that logger or the root logger has a log handler when the worker
    starts, it also gets the relay's log. Each of the relay's records has its fields in the attribute `sendoff`. Without
    a log handler, the relay writes to standard error.

    ## The relay's connection

    Without `store`, the relay connects as the pool does. That includes sockets, lists of PostgreSQL hosts and MySQL
    option files. The worker reads the pool's login again when the relay cannot connect, and when it restarts the relay.
    To do so, it calls:

    - SQLAlchemy's `do_connect` listeners, with `None` as the connection record. If a listener returns a connection, or
      the engine has a `creator`, pass `store`.
    - psycopg's `conninfo` and `kwargs`, if they are functions.
    - asyncpg's `password`, if it is a function.
    - The Django backend's `get_connection_params()`.

    The relay checks the server's certificate if the driver does. So `ssl_ca` without `ssl_verify_cert` checks nothing,
    as in PyMySQL and MySQL Connector. On MySQL, the relay is stricter than the driver in two cases:

    - If the settings ask for TLS, the relay refuses a server without TLS. Some drivers silently connect to it.
    - If the settings rely on the system's root certificates, the relay also checks the host's name.

    A URL cannot express an `SSLContext` that verifies certificates, so `start` asks for `store`. So it does for
    `gssencmode=require` and `requirepeer`. With `store`, the relay still checks as much as the pool, so name a private
    authority's certificate there. Of any other `SSLContext`, the relay takes only `minimum_version`. Pass `store` if it
    has a client certificate. The relay connects without the following settings, and the worker warns of each by name:

    - Django on PostgreSQL: `sslcertmode=require`, and a `min_protocol_version` above 3.0.
    - MySQL: `ssl_key_password` with its key and certificate, and TLS options on a socket.
    - MySQL Connector's list `tls_ciphersuites`.

    ## Exits and reloaders

    The worker stops itself at these times, and waits up to 25 s for running handlers:

    - Python exits, as under gunicorn and uWSGI. Handlers can still use thread pools, unless one of your non-daemon
      threads outlives the main thread.
    - uvicorn has shut down after SIGTERM.
    - The process becomes the parent of Werkzeug's, Django's or uvicorn's reloader. Only the child, which has the
      current code, then handles messages.

    For the last two, `start` wraps one function of the server or reloader, so its package must be imported by then.
    `start` installs no handler for SIGTERM. If nothing handles that signal, it ends the process at once, and the
    running messages are delivered again.

    ## Signals

    Any thread can take a signal, but Python runs its handler only on the main thread. So a running worker wakes the
    main thread after each signal. For that it handles `SIGURG` and calls `signal.set_wakeup_fd`, unless your
    application or its event loop already does. `signal.pause()` can therefore return twice for one signal.

    Python allows both settings only on the main thread. If you start the worker on another thread, or handle `SIGURG`
    yourself, give the main thread's waits a timeout.

    ## Forks

    In a process forked from a worker's, the pools of Django, psycopg, psycopg2 and SQLAlchemy start empty, and the
    worker's other connections are disconnected. Other clients that handlers have opened are still inherited. On SQLite,
    a fork waits up to 10 s for a running handler, whose lock the child would keep.

    A fork that is made in C skips Python's hooks, so it does not wait. Such a child drops the connections when it first
    uses one of those pools. For that, `start` wraps the methods of their classes that take and close connections.
    """

    _stopped: queue.SimpleQueue[None] | None = None
    # Unlike a bare `start`, a `with` block is never a side effect of importing the application.
    _is_entered = False

    def start(self) -> None:
        """Returns once the subscribers are registered, or after 10 s if the database is unreachable.

        In that case it logs a warning, and the worker keeps trying.

        In the master of uWSGI without `lazy-apps`, or of gunicorn with `--preload`, it only registers them, and
        `running` stays false. Each forked process then starts the worker in the background, after your own
        `post_fork_hook` or `post_worker_init`. If it has `listen` or a `file:` target, only one process runs it.

        It does nothing in a process of `multiprocessing.Pool`, `ProcessPoolExecutor` or joblib, or while
        `multiprocessing` imports the parent's modules in a new process. The processes of uvicorn, Hypercorn and Granian
        do start the worker. To run one in any other such process, use `run()` or `with worker:`.

        `start` warns of these set-ups:

        - uWSGI with `idle` or `cheap`. Nothing is handled while only the master is running. Use `cheaper`, or run the
          worker in a process of its own.
        - uWSGI with `skip-atexit`. Each end of a process counts as a crash of its running handlers. Set
          `skip-atexit-teardown` instead.
        - uWSGI's master runs the worker, because it is asynchronous, or starts on another thread or in a second
          interpreter. Forked processes can then hang. Set `lazy-apps`.

        uWSGI also skips its exit hooks if it stops a process during a request, as `harakiri` does. The running messages
        are then delivered again.
        """
        with without_locals():
            if not self._is_entered and pool_processes.is_pool_process():
                log.write(logging.INFO, "the worker does not start in a pool's process; to run it there, call run()")
            elif not self._is_entered and pool_processes.is_repeating_parents_imports():
                pool_processes.call_if_server(self.start)
            # `run` does not return, so no fork would follow it.
            elif self._stopped is None and servers.must_defer_start():
                self._register_subscribers()
                servers.defer_start(self, servers.DeferredStart(self._start_after_fork, self._is_exclusive()))
            else:
                servers.warn_if_in_uwsgi_master()
                self._start()

    def _register_subscribers(self) -> None:
        """Raises what a start would raise, but takes no connection, calls no handler and leaves no thread behind."""
        earlier_threads = set(threading.enumerate())
        try:
            self._start(runs_handlers=False)
            self.stop(timedelta(0))
        finally:
            for thread in set(threading.enumerate()) - earlier_threads:
                if thread.name.startswith("sendoff-"):
                    thread.join(_THREAD_END_SECONDS_MAX)

    def _is_exclusive(self) -> bool:
        """Only one process can have a port or a file."""
        listens = bool(self.listen or os.environ.get("SENDOFF_RELAY_LISTEN"))
        return listens or (self.to or os.environ.get("SENDOFF_TO", "")).startswith("file:")

    def _start_after_fork(self) -> None:
        # The application's own hook may have started it.
        if not self.running:
            self._start(keeps_trying=True)

    def _start(self, *, runs_handlers: bool = True, keeps_trying: bool = False) -> None:
        self._check_stopped()
        if "db" in getattr(getattr(self._pool, "session_factory", None), "kw", {}):
            log.warning("Flask-SQLAlchemy's session needs an application context; use sendoff.flask.Worker")
        environment = run(self._relay_environment())
        limits, program = self._limits(environment), self._program()
        # `on_give_up` has a minute.
        shortest_timeout = min([60, *(subscriber.timeout for subscriber in self._subscribers)])
        resources, handover = self._resources(limits), Handover()
        self._threads = {
            kind: Threads(resources, limits, shortest_timeout, handover, self._clean_up) for kind in (True, False)
        }
        if not runs_handlers:
            for threads in self._threads.values():
                threads.close()

        self._relay = self._new_relay(program, environment, resources, self._threads)
        try:
            wakeup.start(self)
            self._relay.start(keeps_trying, register_only=not runs_handlers)
        except BaseException:
            self.stop(timedelta(0))
            raise
        exits.register(self, lambda: self.stop(_EXIT_TIMEOUT))

    def stop(self, timeout: timedelta = STOP_TIMEOUT) -> None:
        """Waits so long for running handlers, and then rolls them back. Their messages are delivered again."""
        seconds = _values.duration("timeout", timeout).total_seconds()
        servers.cancel_start(self)
        if (relay := self._relay) is None or relay.is_inherited:
            return
        try:
            relay.finish(seconds)
        finally:
            for threads in self._threads.values():
                threads.close()
            relay.stop()
            wakeup.stop(self)
            exits.unregister(self)
            self._relay = None
            if self._stopped:
                self._stopped.put(None)

    def run(self) -> None:
        """Starts the worker, and stops it at SIGINT or SIGTERM. Call it from the main thread."""
        self._check_stopped()
        # Unlike an event, this queue may be used in a signal handler.
        stopped = self._stopped = queue.SimpleQueue[None]()
        # Deliveries can begin before `start` returns.
        with on_signal(lambda: stopped.put(None)), self:
            while True:
                with suppress(queue.Empty):
                    return stopped.get(timeout=SIGNAL_CHECK_SECONDS)

    def drain(self, connection: Any, /, *, advance: timedelta | None = None, attempt: int = 1) -> int:
        """For tests: runs the subscribers on this connection until no due message is left for them, without a relay.

        `advance` lets that much time pass for delays and deadlines. Handlers see `attempt`, and if the last one
        fails, `on_give_up` runs. Returns the number of calls.

        If the worker is started, it handles the committed messages. This call waits for that, and raises their error.

        A handler may then fail before `drain` is called. Its traceback is only in the log.

        On MySQL, `drain` runs the binary to apply barrier commands, always in the drained connection's database. It
        uses `store` only if that names the same host, port and database. Otherwise it takes the connection's own login.
        A bare mysqlclient connection hides its login, and a verifying TLS context hides its settings, so those need
        such a `store`.
        """
        return self._drain(connection, advance, attempt)

    def run_tick(
        self, name: str, connection: Any, /, *, at: datetime, since: datetime | None = None, attempt: int = 1
    ) -> int:
        """For tests: runs one tick of the named schedule on this connection, and then drains as `drain` does.

        It returns the number of calls, and needs the binary. The times are `datetime`s with a time zone. Django's and
        Flask's workers need no `connection`.
        """
        return self._drain(connection, None, attempt, self._tick(name, at, since))

    def _drain(
        self, connection: Any, advance: timedelta | None, attempt: int, tick: tuple[Subscriber, Message] | None = None
    ) -> int:
        check_synchronous(connection)
        return run(drain(connection, self._drain_setup(connection, is_async=False), advance, attempt, tick))

    def __enter__(self) -> Self:
        self._is_entered = True
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_entered = False
        self.stop()

    def _resources(self, limits: pools.Limits) -> Resources:
        turns = Turns(threading.Semaphore, limits)

        @asynccontextmanager
        async def turn(subscriber: str) -> AsyncIterator[EndTurn | None]:
            # The thread whose turn it is may be waiting for this one's connection.
            async with turns.take(subscriber) if self._release_connection() else nullcontext() as end:
                with forks.delayed() if limits.is_sqlite else nullcontext():
                    yield end

        enter = entering(self._connect, "sendoff.aio.Worker")
        return Resources(
            enter,
            self._lend_pool,
            self._hooks(),
            False,
            turn,
            self._forget_session,
            request_scope=self._request_scope,
            message_scope=self._message_scope,
            has_connection=self._has_connection,
            may_have_write_lock=self._may_have_write_lock,
            discard_dead_connections=self._discard_dead_connections,
        )

    def _may_have_write_lock(self) -> bool:
        return pools.may_have_write_lock(self._pool)

    def _release_connection(self) -> bool:
        """Returns false if this thread keeps a connection, as a session with uncommitted work must."""
        return not self._has_connection()

    def _adopt(self, handler: Handler) -> Handler:
        if inspect.iscoroutinefunction(handler):
            raise InvalidInput("the handler is asynchronous; use sendoff.aio.Worker")
        return super()._adopt(handler)

    def _clean_up(self) -> None:
        """Runs on each of the worker's threads before it ends."""
