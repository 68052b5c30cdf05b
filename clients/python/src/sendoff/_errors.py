"""The library's exceptions. Drivers' exceptions pass through unchanged."""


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


class InvalidDelivery(SendoffError):
    """A request has a bad `signature` or is `corrupt`."""

    code = "corrupt"


class Reject(SendoffError):
    """Raise this in a handler to roll back and have the message quarantined instead of retried."""

    code = "rejected"
