"""Finds the `sendoff` binary, and prepares its environment."""

import json
import os
import platform
import shutil
import subprocess
import sysconfig
from collections.abc import Mapping, Sequence
from typing import Any

from .._errors import SendoffError
from . import sqlalchemy_url

Path = str | os.PathLike[str]

_RUN_SECONDS_MAX = 30
_ADVICE = "install the sendoff-cli wheel of this client's version (it is not on PyPI), or set SENDOFF_BINARY"


def find(given: Path | None) -> str:
    named = os.fspath(given or os.environ.get("SENDOFF_BINARY", ""))
    if named:
        path = shutil.which(named)
    else:
        # A service often runs a virtual environment's Python without having it on the PATH.
        path = shutil.which("sendoff", path=sysconfig.get_path("scripts")) or shutil.which("sendoff")
    if path is None:
        system, machine = platform.system(), platform.machine()
        if not named and (system not in ("Linux", "Darwin") or machine not in ("x86_64", "aarch64", "arm64")):
            raise SendoffError(
                f"a worker needs the sendoff binary, and there is none for {system} on {machine}", "binary"
            )
        raise SendoffError(f"cannot find the program {named or 'sendoff'}; {_ADVICE}", "binary")
    return os.path.abspath(path)


def run_worker(
    program: str, options: Sequence[str], purpose: str, variables: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Runs a `sendoff worker` that ends by itself, and returns its lines by their type."""
    command = [program, "worker", *options]
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            env=variables,
            timeout=_RUN_SECONDS_MAX,
            check=False,
        )
    except OSError as error:
        raise SendoffError(f"cannot run {program} ({error}); {_ADVICE}", "binary") from None
    except subprocess.TimeoutExpired:
        raise SendoffError(f"cannot {purpose} within {_RUN_SECONDS_MAX} s", "relay") from None
    parsed = (json.loads(line) for line in done.stdout.splitlines() if line.startswith(b"{"))
    lines = {line.get("type"): line for line in parsed}
    if done.returncode:
        reason = lines["error"]["error"] if "error" in lines else "see standard error"
        raise SendoffError(f"cannot {purpose}: {reason}", "relay")
    return lines


def environment(variables: Mapping[str, Path | None]) -> dict[str, str]:
    """The store's URL may hold a password, and other users can read a command line."""
    merged = {**os.environ, **{name: os.fspath(value) for name, value in variables.items() if value}}
    if merged.get("SENDOFF_STORE"):
        merged["SENDOFF_STORE"] = sqlalchemy_url.converted(merged["SENDOFF_STORE"])
    elif not (merged.get("SENDOFF_POOL_URL") or merged.get("SENDOFF_CONFIG") or has_configuration()):
        raise SendoffError("the worker needs the database's URL; pass store or set SENDOFF_STORE", "no_store")
    return merged


def has_configuration() -> bool:
    return bool(os.environ.get("SENDOFF_CONFIG")) or os.path.exists("sendoff.toml")
