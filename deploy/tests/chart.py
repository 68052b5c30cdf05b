"""Renders the chart with the example's values."""

import json
import subprocess
from pathlib import Path
from typing import Any

import yaml

Manifest = dict[str, Any]

CHART = Path(__file__).resolve().parent.parent / "helm" / "sendoff"
EXAMPLE = CHART.parent / "example.yaml"


class CommandError(Exception):
    pass


def run(*command: str | Path, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode != 0:
        raise CommandError(f"{command[0]} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def template(*arguments: str | Path, values: Manifest) -> dict[str, Manifest]:
    """Returns the manifests by kind."""
    text = run("helm", "template", *arguments, "--namespace", "store", "--values", "-", stdin=json.dumps(values))
    return {manifest["kind"]: manifest for manifest in yaml.safe_load_all(text) if manifest}


def render(release: str = "shop", **values: Any) -> dict[str, Manifest]:
    return template(release, CHART, "--values", EXAMPLE, values=values)
