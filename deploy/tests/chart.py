"""Renders the chart with the example's values."""

import json
import re
import socket
import subprocess
from pathlib import Path
from typing import Any

import yaml

Manifest = dict[str, Any]

CHART = Path(__file__).resolve().parent.parent / "helm" / "sendoff"
EXAMPLE = CHART.parent / "example.yaml"
WORKLOADS: Manifest = yaml.safe_load((CHART.parent / "workloads.yaml").read_text())


class CommandError(Exception):
    pass


def run(*command: str | Path, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode != 0:
        raise CommandError(f"{command[0]} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def template(*arguments: str | Path, values: Manifest) -> dict[str, Manifest]:
    """Returns the manifests by kind, with a suffix for other workloads than the relays: `Service-host`."""
    text = run("helm", "template", *arguments, "--namespace", "store", "--values", "-", stdin=json.dumps(values))
    manifests = {}
    for manifest in filter(None, yaml.safe_load_all(text)):
        suffix = re.search(r"-(consume-.+|serve|host|migrate)$", manifest["metadata"]["name"])
        key = manifest["kind"] + (suffix[0] if suffix and manifest["kind"] != "Job" else "")
        assert key not in manifests, key
        manifests[key] = manifest
    return manifests


def render(release: str = "shop", **values: Any) -> dict[str, Manifest]:
    return template(release, CHART, "--values", EXAMPLE, values=values)
