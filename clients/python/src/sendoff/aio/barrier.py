"""The functions of `sendoff.barrier` for asynchronous connections."""

from .._barrier import ack, cancel, create, grow, seal
from .._barrier_read import results, state, status

__all__ = ["ack", "cancel", "create", "grow", "results", "seal", "state", "status"]
