"""The READMEs' programs, each in an empty folder with nothing but the packages."""

import subprocess
import sys

from support import TIMEOUT_S, package, run, save_readme_program


def prints(*command):
    return subprocess.check_output(command, text=True, timeout=TIMEOUT_S)


def test_the_python_program():
    run(sys.executable, "-m", "venv", ".venv")
    run(".venv/bin/pip", "install", "--no-index", package("sendoff_cli-*manylinux*.whl"), package("sendoff-*.whl"))
    expected = save_readme_program("hello.py")
    assert prints(".venv/bin/python", "hello.py") == expected


def test_the_node_program():
    patterns = ("sendoff-cli-[0-9]*.tgz", "sendoff-cli-linux-*.tgz", "sendoff-[0-9]*.tgz")
    run("npm", "install", "--no-audit", "--prefix", ".", "better-sqlite3@13", *map(package, patterns))
    expected = save_readme_program("hello.mjs", "clients/typescript")
    assert prints("node", "hello.mjs") == expected
