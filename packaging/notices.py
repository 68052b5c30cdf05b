"""Collects the licences of the libraries that are linked into the binary."""

import importlib.metadata
import json
import re
from collections import defaultdict
from pathlib import Path

from binary import MUSL, PORTABLE, Target, output

LICENCE_FILE = re.compile(r"(licen[cs]es?|copying|notice)([.-].*)?(?<!\.rs)", re.IGNORECASE)


def collect(target: Target) -> str:
    cargo_metadata = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", str(target)]
    packages = json.loads(output(*cargo_metadata, env=PORTABLE))["packages"]
    # Build dependencies count, because crates such as openssl-src hold C code that is linked in.
    cargo_tree = ["cargo", "tree", "--locked", "--package", "sendoff-cli", "--edges", "no-dev", "--prefix", "none"]
    used = {tuple(line.split()[:2]) for line in output(*cargo_tree, "--target", str(target), env=PORTABLE).splitlines()}

    index = []
    users_by_text: defaultdict[str, set[str]] = defaultdict(set)
    for package in packages:
        name, version = package["name"], package["version"]
        if package["source"] is None or (name, f"v{version}") not in used:
            continue
        index.append(f"{name} {version}: {package['license']}")
        for file in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if LICENCE_FILE.fullmatch(file.name) and file.is_file():
                users_by_text[file.read_text("utf-8", "replace").strip()].add(name)
    if target.system == MUSL:
        musl = importlib.metadata.distribution("ziglang").locate_file("ziglang/lib/libc/musl/COPYRIGHT")
        users_by_text[Path(str(musl)).read_text("utf-8").strip()].add("musl")
    texts = [f"==== {', '.join(sorted(users))} ====\n\n{text}\n" for text, users in users_by_text.items()]
    return "\n".join(["Sendoff is built from these crates and the C libraries they contain.\n", *index, "", *texts])
