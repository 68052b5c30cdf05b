"""The library's exceptions. Drivers' exceptions pass through unchanged."""

import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta

_WRAPPERS_MAX = 16


class SendoffError(Exception):
    """The base class. `code` is stable, unlike the text."""

    code = ""

    def __init__(self, message: str = "", code: str | None = None) -> None:
        super().__init__(message)
        if code is not None:
            self.code = code


class InvalidInput(SendoffError, ValueError):
    """An argument is `invalid` or `too_large`. Nothing was written."""

    code = "invalid"


class NotInTransaction(SendoffError):
    """The write would have committed by itself. Nothing was written."""

    code = "no_transaction"


class BarrierRefused(SendoffError):
    """A barrier call was refused, with a code such as `unknown_member`."""

    _is_late_ack = False


class InvalidDelivery(SendoffError):
    """A request has a bad `signature` or is `corrupt`."""

    code = "corrupt"


class Reject(SendoffError):
    """Raise this in a handler to roll back and have the message quarantined instead of retried.

    To wrap `Reject` or `RetryAfter`, use `raise ... from` or an exception group. A group that also has an ordinary
    error is an ordinary failure. If a group has both `Reject` and `RetryAfter`, the message is retried.
    """

    code = "rejected"
    _is_undecodable = False
    # The handler must not run again, even if its message shared a transaction.
    _is_final = False


def undecodable(reason: str) -> Reject:
    """The relay tries such a message again after a deploy."""
    reject = Reject(reason)
    reject._is_undecodable = True
    return reject


class RetryAfter(SendoffError):
    """Raise this in a handler to be called again later, at most in a day, without using an attempt.

    With `pause`, no worker starts another of the subscriber's messages meanwhile.
    """

    code = "retry_after"

    def __init__(self, delay: timedelta, *, pause: bool = False) -> None:
        if not isinstance(delay, timedelta):
            raise InvalidInput(f"RetryAfter needs a timedelta, not {type(delay).__name__}")
        # A date in Retry-After may have passed.
        self.delay = min(max(delay, timedelta(0)), timedelta(days=1))
        self.pause = pause
        self.args = (delay,)

    def __str__(self) -> str:
        return f"the handler asked for a {'pause of' if self.pause else 'retry after'} {self.delay.total_seconds():g} s"


@contextmanager
def without_locals() -> Iterator[None]:
    """Clears the variables of the calls that an error leaves. They hold passwords, and error reports print them."""
    callers_error = sys.exc_info()[1]
    try:
        yield
    except BaseException as raised:
        error: BaseException | None = raised
        for _ in range(_WRAPPERS_MAX):
            if error is None or error is callers_error:
                break
            traceback.clear_frames(error.__traceback__)
            error = error.__context__
        raise


def causes(error: BaseException | None) -> Iterator[Exception]:
    """The error, and the errors that it was raised from."""
    for _ in range(_WRAPPERS_MAX):
        if not isinstance(error, Exception):
            return
        yield error
        error = error.__cause__


def sqlstate(error: Exception) -> object:
    """The code of a PostgreSQL driver's error, or None."""
    match error.args:
        case [{"C": str(pg8000_code)}]:
            return pg8000_code
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)


def has_sqlstate(error: Exception, code: str) -> bool:
    return any(sqlstate(cause) == code for cause in causes(error))


def members(error: BaseException) -> Sequence[BaseException]:
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def verdict(error: BaseException | None, depth: int = _WRAPPERS_MAX) -> Reject | RetryAfter | None:
    """Finds the outermost `Reject` or `RetryAfter`. A group that also has an ordinary error has no verdict."""
    if isinstance(error, Reject | RetryAfter):
        return error
    if error is None or depth == 0:
        return None
    chosen = None
    # `__context__` is not a wrapper: it only says which error was being handled.
    for inner in members(error) or (error.__cause__,):
        if (found := verdict(inner, depth - 1)) is None:
            return None
        # In a group with both, the retry wins, because part of the work may still succeed.
        if chosen is None or (isinstance(chosen, Reject) and isinstance(found, RetryAfter)):
            chosen = found
    return chosen
