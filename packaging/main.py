"""Builds the release packages."""

import argparse
import hashlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import binary
import clients
import formats

PARTS = ("cli", "clients")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/package", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="cli|clients", help="what to build (default: both)")
    parser.add_argument("--out", type=Path, default=binary.ROOT / "dist", metavar="DIR", help="default: dist")
    parser.add_argument(
        "--arch",
        choices=binary.ARCHS,
        default=binary.HOST_ARCH,
        help="the processor (default: this machine's); another one needs Linux and qemu-user",
    )
    parser.add_argument(
        "--libc",
        choices=binary.LIBCS,
        help="on Linux, build only this binary (default: both); musl's is static",
    )
    parser.add_argument(
        "--binary",
        type=Path,
        action="append",
        metavar="FILE",
        help="pack this portable binary instead of building any; may be repeated",
    )
    parser.add_argument(
        "--for-registry",
        action="store_true",
        help="make the npm launcher depend on the platform packages; only safe once their names are ours",
    )
    arguments = parser.parse_args()
    if not set(arguments.parts) <= set(PARTS):
        parser.error("the parts are cli and clients")
    if arguments.arch != binary.HOST_ARCH and not binary.IS_LINUX:
        parser.error("only Linux can build for another processor")
    if arguments.libc and (arguments.binary or not binary.IS_LINUX):
        parser.error("--libc needs Linux, and cannot be combined with --binary")
    if arguments.libc == "glibc" and arguments.arch != binary.HOST_ARCH:
        parser.error("another processor gets only the static binary")
    arguments.parts = arguments.parts or PARTS
    return arguments


def require_programs(arguments: argparse.Namespace) -> None:
    """Reports a missing program before the long build instead of after it."""
    needed = ["npm"]
    if "clients" in arguments.parts:
        needed += ["mvn"]
    if "cli" in arguments.parts:
        needed += ["cargo"] if arguments.binary else ["cargo", "cc", "cmake", "make", "perl"]
        needed += ["dpkg-deb", "readelf"] if sys.platform == "linux" else []
        needed += binary.emulator(arguments.arch)
    if missing := [name for name in needed if not shutil.which(name)]:
        raise binary.PackagingError(f"install these programs first: {', '.join(missing)}")


def write_checksums(out: Path) -> None:
    lines = [
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"
        for file in sorted(out.iterdir())
        if file.is_file() and file.name != "SHA256SUMS"
    ]
    (out / "SHA256SUMS").write_text("".join(lines))
    print(*lines, sep="", end="")


def main() -> None:
    arguments = parse_arguments()
    require_programs(arguments)
    out = arguments.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        if "cli" in arguments.parts:
            for path in arguments.binary or map(binary.build, binary.targets(arguments.arch, arguments.libc)):
                program = binary.inspect(path.resolve())
                formats.pack(program, Path(work, str(program.target)), out, for_registry=arguments.for_registry)
        if "clients" in arguments.parts:
            clients.pack(Path(work), out)
    write_checksums(out)


if __name__ == "__main__":
    try:
        main()
    except (binary.PackagingError, subprocess.CalledProcessError, OSError) as error:
        sys.exit(f"scripts/package: {error}")
