"""Applies messages once: admits them and calls the handler in one transaction."""

import inspect
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any

from . import _values
from ._commits import defer_commits, is_proxy_refused
from ._drivers import Database, check_synchronous, database, resolve
from ._errors import InvalidInput
from ._guard import Enter, Guard
from ._message import Message

Apply = Callable[[Any, Message], object]
AsyncApply = Callable[[Any, Message], Awaitable[object]]

_log = logging.getLogger("sendoff")
_NO_GENERATOR = "the handler must not be a generator, because its body would never run"


def entering(connect: Callable[[], Any], instead: str) -> Enter:
    async def enter(stack: AsyncExitStack) -> Any:
        opened = connect()
        if inspect.iscoroutine(opened):
            opened.close()
            raise InvalidInput(f"connect is asynchronous; use {instead}")
        check_synchronous(opened)
        return stack.enter_context(opened)

    return enter


def entering_async(connect: Callable[[], Any]) -> Enter:
    async def enter(stack: AsyncExitStack) -> Any:
        opened = connect()
        if not hasattr(opened, "__aenter__"):
            opened = await resolve(opened)
        if hasattr(opened, "__aenter__"):
            return await stack.enter_async_context(opened)
        stack.push_async_callback(lambda: resolve(opened.close()))
        return opened

    return enter


class Attempt:
    """One try at applying messages. Subclasses change its transaction, and watch the calls of the handler."""

    def transaction(self, db: Database) -> AbstractAsyncContextManager[None]:
        return db.transaction()

    def calling(self) -> None:
        """Runs before each call of the handler."""


class Consumer:
    """A handler, and its name in the inbox."""

    def __init__(self, name: str, apply: Apply) -> None:
        self.name = _values.name("consumer", name)
        if inspect.isgeneratorfunction(apply) or inspect.isasyncgenfunction(apply):
            raise InvalidInput(_NO_GENERATOR)
        self._apply = apply
        self._may_proxy = True

    async def apply_once(self, enter: Enter, messages: Sequence[Message], attempt: Attempt) -> None:
        try:
            return await self._try(enter, messages, attempt)
        except TypeError as error:
            if not is_proxy_refused(error):
                raise
        _log.warning("consumer %s needs the real connection; its handler runs again, and must not commit", self.name)
        self._may_proxy = False
        await self._try(enter, messages, attempt)

    async def _try(self, enter: Enter, messages: Sequence[Message], attempt: Attempt) -> None:
        guards = [Guard(self.name, message) for message in messages]
        try:
            async with AsyncExitStack() as stack:
                connection = await enter(stack)
                db = await database(connection)
                await stack.enter_async_context(attempt.transaction(db))
                for message, guard in zip(messages, guards, strict=True):
                    if not await guard.admit(db):
                        continue
                    async with guard.watch(db), defer_commits(connection, db, self._may_proxy) as given:
                        attempt.calling()
                        result = await resolve(self._apply(given, message))
                        # A decorator can hide a generator function.
                        if inspect.isgenerator(result) or inspect.isasyncgen(result):
                            raise InvalidInput(_NO_GENERATOR)
        except BaseException:
            for guard in guards:
                await guard.allow_retry(enter)
            raise
