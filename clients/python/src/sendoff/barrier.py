"""Barriers, which wait for named acknowledgements and then send one message.

On PostgreSQL a change takes effect in your transaction, and a refusal raises `BarrierRefused`. On MySQL and SQLite it
returns None: the relay applies it after your commit, and quarantines it if it is refused.
"""

from . import _barrier, _barrier_read, _batch
from ._barrier import Acknowledged, Changed, Created
from ._barrier_read import Result, Status
from ._drivers import blocking

__all__ = [
    "Acknowledged",
    "Changed",
    "Created",
    "Result",
    "Status",
    "ack",
    "add",
    "add_once",
    "cancel",
    "create",
    "fan_out",
    "grow",
    "results",
    "seal",
    "state",
    "status",
]

fan_out = blocking(_batch.fan_out)
add = blocking(_batch.add)
add_once = blocking(_batch.add_once)
create = blocking(_barrier.create)
ack = blocking(_barrier.ack)
grow = blocking(_barrier.grow)
seal = blocking(_barrier.seal)
cancel = blocking(_barrier.cancel)
status = blocking(_barrier_read.status)
state = blocking(_barrier_read.state)
results = blocking(_barrier_read.results)
