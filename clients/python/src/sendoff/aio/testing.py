"""The functions of `sendoff.testing` for asynchronous connections."""

from .._testing import reset, sent
from ..testing import delivery

__all__ = ["delivery", "reset", "sent"]
