"""The library's exceptions. Drivers' exceptions pass through unchanged."""

from datetime import timedelta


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
    """Raise this in a handler to roll back and have the message quarantined instead of retried."""

    code = "rejected"


class RetryAfter(SendoffError):
    """Raise this in a worker's handler to be called again later, at most in a day, without using an attempt.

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
