"""The whole text of an error and its causes. It may quote the payload, so only those who may see bodies get it."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from .._errors import members

_ERRORS_MAX = 16
# The relay keeps 8 KiB. The rest is for line feeds and the last line.
_BYTES_MAX = 8000
_GAP = b" [...] "


def detail(error: BaseException) -> str:
    """Reads only known attributes, because others may hold credentials, as an HTTP error's request does."""
    texts = [text.encode(errors="replace") for text in islice(_texts(error, "", set()), _ERRORS_MAX + 1)]
    return _fit(texts[:_ERRORS_MAX]) + ("\nand more errors" if len(texts) > _ERRORS_MAX else "")


def _texts(error: BaseException, label: str, seen: set[int]) -> Iterator[str]:
    if id(error) in seen:
        return
    seen.add(id(error))
    yield label + _whole(error)
    with suppress(Exception):
        if error.__cause__ is not None:
            yield from _texts(error.__cause__, "caused by ", seen)
        elif error.__context__ is not None and not error.__suppress_context__:
            yield from _texts(error.__context__, "while handling ", seen)
        for member in members(error):
            yield from _texts(member, "includes ", seen)


def _whole(error: BaseException) -> str:
    text = type(error).__name__
    # A property or `__str__` may fail.
    with suppress(Exception):
        if isinstance(code := getattr(error, "code", None), str | int) and code != "":
            text += f" [{code}]"
    with suppress(Exception):
        if message := str(error).strip():
            text += f": {message}"
    with suppress(Exception):
        text = "\n".join([text, *getattr(error, "__notes__", ())])
    return text


def _fit(texts: list[bytes]) -> str:
    """Long texts share the room that short ones leave. They lose their middle, because the reason may come last."""
    room = share = _BYTES_MAX
    for index, size in enumerate(sorted(map(len, texts))):
        share = room // (len(texts) - index)
        if size > share:
            break
        room -= size
    half = (share - len(_GAP)) // 2
    fitted = (text[:half] + _GAP + text[-half:] if len(text) > share else text for text in texts)
    return b"\n".join(fitted).decode(errors="ignore")
