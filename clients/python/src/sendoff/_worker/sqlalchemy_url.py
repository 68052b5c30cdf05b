"""Converts a store that is written as SQLAlchemy's URL.

In `sqlite:///NAME`, SQLAlchemy reads a relative path and the binary an absolute one. That matters if no file exists yet,
so the client chooses the file. `sqlite_files` in `clients/vectors.json` holds it to the binary's other choices.
"""

import os
import re
from urllib.parse import unquote

from .._errors import InvalidInput


def converted(url: str) -> str:
    url = re.sub(r"^(\w+)\+\w+://", r"\1://", url)
    if not url.startswith("sqlite:///"):
        return url

    name = url.removeprefix("sqlite:///").partition("?")[0]
    if name.startswith("file:"):
        return "sqlite:" + os.path.abspath(unquote(re.sub(r"^file:(//(localhost)?(?=/))?", "", name)))
    return "sqlite:" + (name if name.startswith("/") else _choose_file(name))


def _choose_file(name: str) -> str:
    # Flask-SQLAlchemy starts a relative path in the folder `instance`.
    paths = [os.path.abspath(path) for path in (name, f"/{name}", f"instance/{name}")]

    files = [path for path in paths if os.path.exists(path)]
    if others := [path for path in files if not os.path.samefile(path, files[0])]:
        problem = f"the store's URL can mean sqlite:{files[0]} or sqlite:{others[0]}"
        raise InvalidInput(f"{problem}; write the store in one of these two ways")

    # A file that does not exist yet belongs where its folder is.
    possible = [path for path in paths if os.path.isdir(os.path.dirname(path))]
    return (files or possible or paths)[0]
