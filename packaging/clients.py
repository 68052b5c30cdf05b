"""Packs the client libraries with their own languages' tools."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from binary import ROOT
from formats import tarball


def pack(work: Path, out: Path) -> None:
    # The tools write into the source folder. The clients also take files from outside their own folders.
    ignore = shutil.ignore_patterns("node_modules", "dist", "build", "__pycache__", ".venv", "target")
    for folder in ("clients", "schema"):
        shutil.copytree(ROOT / folder, work / folder, ignore=ignore, symlinks=True)
    for licence in ROOT.glob("LICENSE-*"):
        shutil.copy(licence, work)

    pip_wheel = [sys.executable, "-m", "pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps"]
    subprocess.check_call([*pip_wheel, "--wheel-dir", out, "."], cwd=work / "clients/python")
    for command in (["ci", "--ignore-scripts", "--no-audit", "--no-fund"], ["pack", "--pack-destination", str(out)]):
        subprocess.check_call(["npm", *command, "--loglevel", "warn"], cwd=work / "clients/typescript")

    subprocess.check_call(["mvn", "--batch-mode", "--quiet", "-Dmaven.test.skip", "package"], cwd=work / "clients/java")
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    shutil.copy(work / f"clients/java/target/sendoff-{version}.jar", out)

    # The folder has no version, so that a `replace` directive survives an upgrade.
    module = shutil.copytree(work / "clients/go", work / "sendoff-go", ignore=shutil.ignore_patterns("test", "tests", "example"))
    tarball(module, out / f"sendoff-go-{version}.tar.gz")
