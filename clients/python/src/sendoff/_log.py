"""The logger `sendoff`."""

import logging
from contextlib import suppress
from functools import cache, partialmethod
from typing import Any

_logger = logging.getLogger("sendoff")


class _Log:
    @property
    def is_configured(self) -> bool:
        return _logger.hasHandlers() and not _logger.disabled

    def write(self, level: int, text: str, *arguments: object, **options: Any) -> None:
        # A filter or log handler that raises must not keep a delivery from being answered.
        with suppress(Exception):
            _logger.log(level, text, *arguments, stacklevel=2, **options)

    warning = partialmethod(write, logging.WARNING)
    error = partialmethod(write, logging.ERROR)


log = _Log()


@cache
def warn_of_ignored(setting: str) -> None:
    log.warning("the relay cannot honour the connection's setting %s, and connects without it", setting)
