"""Finds the packages and runs programs."""

import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

DIST = Path(os.environ["SENDOFF_TEST_DIST"]).resolve()
NPM_INSTALL = ("npm", "install", "--offline", "--ignore-scripts", "--no-audit")
TIMEOUT_S = 300
ISOLATED_SHELL = ("unshare", "--map-root-user", "--mount", "sh", "-c")
CHROOT = [*ISOLATED_SHELL, 'mount --rbind /dev root/dev && exec unshare --root root /sendoff "$@"', "sh"]


def package(pattern: str) -> Path:
    [path] = DIST.glob(pattern)
    return path


def run(*command: str | Path, code: int = 0, stdin: str = "", cwd: Path | None = None) -> str:
    """Checks the exit code, and returns standard output followed by standard error."""
    done = subprocess.run(command, input=stdin, cwd=cwd, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)


def save_readme_program(name: str, folder: str = ".") -> str:
    """Saves a program from the README in `folder` to the working folder. Returns the output that the README shows."""
    readme = (Path(__file__).parents[2] / folder / "README.md").read_text()
    program, output = re.search(rf"file={name}\n(.*?)```.*?```text output\n(.*?)```", readme, re.DOTALL).groups()
    Path(name).write_text(program)
    return output
