"""The functions of `sendoff.barrier` for asynchronous connections."""

from .._barrier import ack, cancel, create, grow, seal
from .._barrier_read import results, state, status
from .._batch import add, add_once, fan_out

__all__ = ["ack", "add", "add_once", "cancel", "create", "fan_out", "grow", "results", "seal", "state", "status"]
