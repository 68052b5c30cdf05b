"""A limit on handlers that all replicas share."""

from dataclasses import KW_ONLY, dataclass
from datetime import timedelta

from .. import _values
from .._errors import InvalidInput


@dataclass(frozen=True)
class Limit:
    """Limits handlers across all replicas, and across all subscribers that have a limit of this name.

    Give `rate`, `running` or both. The relay checks the values when the worker starts.

    - `name` is 1 to 64 ASCII letters, digits, `-` and `_`.
    - `rate` is how many handlers may start in each period `per`, which defaults to a second. Starts are evenly
      spaced over the period, and every attempt is a start.
    - `running` is how many handlers may run at once.

    Waiting for a limit uses no attempt. `on_give_up` is not limited, and a test's `drain` ignores limits.
    """

    name: str
    _: KW_ONLY
    rate: int | None = None
    per: timedelta | None = None
    running: int | None = None

    def __post_init__(self) -> None:
        _values.utf8("name of a limit", self.name)
        if self.per is not None:
            _values.duration("option per", self.per)

        for option, count in {"rate": self.rate, "running": self.running}.items():
            if isinstance(count, bool) or not isinstance(count, int | None):
                raise InvalidInput(f"a limit's {option} must be a whole number, not {type(count).__name__}")


def limit_fields(option: str, limit: object) -> dict[str, object] | None:
    """Returns the limit as the line `start` has it."""
    if limit is None:
        return None
    if not isinstance(limit, Limit):
        raise InvalidInput(f"{option} must be a sendoff.Limit, not {type(limit).__name__}")

    per_ms = None if limit.per is None else limit.per // timedelta(milliseconds=1)
    fields = {"name": limit.name, "rate": limit.rate, "per_ms": per_ms, "running": limit.running}
    return {name: value for name, value in fields.items() if value is not None}
