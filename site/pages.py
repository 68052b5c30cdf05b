"""Writes mdBook's sources: the manual, a sidebar from its index, and a page for each file that it links to.

Usage: python3 site/pages.py FOLDER
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
README = Path("README.md")
INDEX = Path("docs/README.md")
API_INDEX = Path("docs/languages/api-references.md")

LINK = re.compile(r"\]\((?P<path>[^)#:]+)(?P<anchor>#[^)]*)?\)")
INDEX_ENTRY = re.compile(r"- \[(?P<title>[^]]+)]\((?P<path>[^)]+)\)")
FENCE = re.compile(r" *```\w*")

API_LINKS = """
- [Python](python/index.html)
- [TypeScript](typescript/index.html)
- [Go](go.md)
- [Java](java/index.html)
- [Rust](rust/sendoff/index.html)
"""


def resolve(folder: Path, link: str) -> Path:
    return Path(os.path.normpath(folder / link))


def is_image(path: Path) -> bool:
    return path.suffix in (".png", ".svg")


def place(path: Path) -> Path:
    """Returns where a file or folder of the repository is in the book."""
    if path == README:
        return Path("index.md")
    if path == API_INDEX:
        return Path("api/index.md")

    folder = path.parent if path.parts[0] == "docs" else "repository" / path.parent
    if is_image(path):
        return folder / path.name
    if path.name == README.name:
        return folder / "index.md"
    if path.suffix == ".md":
        return folder / path.name
    return folder / f"{path.name}.md"


def as_markdown(path: Path) -> str:
    """Returns a page as it is, a source file as a code block, and a folder as a list."""
    if (ROOT / path).is_dir():
        listing = subprocess.check_output(["git", "ls-files"], cwd=ROOT / path, text=True)
        entries = "".join(f"- [`{name}`]({path.name}/{name})\n" for name in listing.splitlines())
        return f"# `{path}/`\n\n{entries}"

    text = (ROOT / path).read_text()
    if path.suffix == ".md":
        return text
    return f"# `{path}`\n\n~~~~~~{path.suffix.lstrip('.') or 'text'}\n{text}\n~~~~~~\n"


def convert(path: Path) -> tuple[str, list[Path]]:
    """Returns a page's text for the book, and the files that it links to."""
    text = as_markdown(path)
    linked: list[Path] = []
    if path.suffix != ".md" and (ROOT / path).is_file():
        return text, linked

    def relink(link: re.Match[str]) -> str:
        target = resolve(path.parent, link["path"])
        linked.append(target)
        return f"]({os.path.relpath(place(target), place(path).parent)}{link['anchor'] or ''})"

    lines = []
    in_code = False
    for line in text.splitlines():
        if fence := FENCE.match(line):
            # The words after a block's language are meant for the tests.
            lines.append(fence[0])
            in_code = not in_code
        else:
            lines.append(line if in_code else LINK.sub(relink, line))

    return "\n".join(lines) + "\n", linked


def write_pages(book: Path) -> set[Path]:
    """Writes all that a reader can reach from the README and the index, and returns the pages' sources."""
    seen = set()
    waiting = [README, INDEX]
    while waiting:
        path = waiting.pop()
        if path in seen:
            continue
        seen.add(path)

        destination = book / place(path)
        destination.parent.mkdir(parents=True, exist_ok=True)
        if is_image(path):
            shutil.copy(ROOT / path, destination)
        else:
            text, linked = convert(path)
            destination.write_text(text)
            waiting += linked

    return {path for path in seen if not is_image(path)}


def sidebar(pages: set[Path]) -> str:
    lines = ["# Summary", f"[Sendoff]({place(README)})", f"[Contents]({place(INDEX)})"]
    unlisted = pages - {README, INDEX}

    for line in (ROOT / INDEX).read_text().splitlines():
        if line.startswith("## "):
            lines += ["", line[1:], ""]
        elif entry := INDEX_ENTRY.search(line):
            path = resolve(INDEX.parent, entry["path"])
            lines.append(f"- [{entry['title']}]({place(path)})")
            unlisted.remove(path)
            if path == API_INDEX:
                lines.append("  - [Go](api/go.md)")

    lines += ["", "# Source", "", "- [Files of the repository]()"]
    lines += [f"  - [`{path}`]({place(path)})" for path in sorted(unlisted)]
    return "\n".join(lines) + "\n"


def main(book: Path) -> None:
    pages = write_pages(book)
    (book / "SUMMARY.md").write_text(sidebar(pages))

    with (book / place(API_INDEX)).open("a") as page:
        page.write(API_LINKS)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
