"""Builds the portable binaries and finds out what they need from the system."""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
HOST_ARCH = platform.machine().replace("arm64", "aarch64")
IS_LINUX = sys.platform == "linux"
GNU, MUSL, MACOS = "unknown-linux-gnu", "unknown-linux-musl", "apple-darwin"
LIBCS = {"glibc": GNU, "musl": MUSL}
# Each processor, and its name in readelf's output.
ARCHS = {"x86_64": "X86-64", "aarch64": "AArch64"}
OLDEST_GLIBC = (2, 17)
OLDEST_MACOS = "11.0"
GLIBC_LIBRARIES = re.compile(r"(lib(c|m|dl|rt|pthread|util)|ld-linux-[\w-]+)\.so\.\d")
# A cfg in crates/brokers and crates/stores makes OpenSSL static.
PORTABLE = {"RUSTFLAGS": f"{os.environ.get('RUSTFLAGS', '')} --cfg sendoff_portable".strip()}


class PackagingError(Exception):
    """A failure that its message explains."""


@dataclass(frozen=True)
class Target:
    arch: str
    system: str

    def __str__(self) -> str:
        return f"{self.arch}-{self.system}"


@dataclass(frozen=True)
class Binary:
    path: Path
    version: str
    target: Target
    # The oldest glibc it runs on, such as "2.17", if it needs one.
    glibc: str | None = None

    def run(self, *arguments: str | Path) -> str:
        return output(*emulator(self.target.arch), self.path, *arguments)


def targets(arch: str, libc: str | None) -> list[Target]:
    """Another processor gets only the static binary, because its emulator has no C library."""
    if libc:
        return [Target(arch, LIBCS[libc])]

    systems = [MACOS] if not IS_LINUX else [GNU, MUSL] if arch == HOST_ARCH else [MUSL]
    return [Target(arch, system) for system in systems]


def emulator(arch: str) -> list[str]:
    return [] if arch == HOST_ARCH else [f"qemu-{arch}"]


def output(*command: str | Path, env: dict[str, str] | None = None) -> str:
    return subprocess.check_output(command, cwd=ROOT, env=os.environ | (env or {}), text=True)


def dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


def build(target: Target) -> Path:
    env = PORTABLE | {"LIBZ_SYS_STATIC": "1"}
    if target.system == MUSL and shutil.which("rustup"):
        output("rustup", "--quiet", "target", "add", str(target))
    if IS_LINUX:
        command = ["zigbuild", "--target", f"{target}.{dotted(OLDEST_GLIBC)}" if target.system == GNU else str(target)]
        # Zig emits debug info by default.
        env |= {"CFLAGS": "-g0", "CXXFLAGS": "-g0"}
        if target.arch == "aarch64":
            # jemalloc aborts on pages larger than it was built for, and some Arm kernels use 64 KiB.
            env["JEMALLOC_SYS_WITH_LG_PAGE"] = "16"
    else:
        command = ["build", "--target", str(target)]
        env |= {"MACOSX_DEPLOYMENT_TARGET": OLDEST_MACOS, "CARGO_PROFILE_RELEASE_STRIP": "symbols"}
    output("cargo", *command, "--release", "--locked", "--package", "sendoff-cli", env=env)
    metadata = json.loads(output("cargo", "metadata", "--format-version", "1", "--no-deps"))
    return Path(metadata["target_directory"], str(target), "release", "sendoff")


def inspect(path: Path) -> Binary:
    target, glibc = requirements(path)
    return Binary(path, output(*emulator(target.arch), path, "--version").split()[1], target, glibc)


def requirements(path: Path) -> tuple[Target, str | None]:
    """Returns the target and the oldest glibc. Refuses a binary that needs more than the system's base libraries."""
    if not IS_LINUX:
        libraries = re.findall(r"^\t(\S+)", output("otool", "-L", path), re.MULTILINE)
        refuse(path, [name for name in libraries if not name.startswith(("/usr/lib/", "/System/"))])
        return Target(HOST_ARCH, MACOS), None
    elf = output("readelf", "--wide", "--file-header", "--dynamic", "--version-info", path, env={"LC_ALL": "C"})
    arch = next((arch for arch, name in ARCHS.items() if re.search(rf"Machine:.*{name}", elf)), None)
    if arch is None:
        raise PackagingError(f"{path} is not a program for {' or '.join(ARCHS)}")
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", elf)
    if not libraries:
        return Target(arch, MUSL), None
    refuse(path, [name for name in libraries if not GLIBC_LIBRARIES.fullmatch(name)])
    needed = [(int(major), int(minor)) for major, minor in re.findall(r"GLIBC_(\d+)\.(\d+)", elf)]
    return Target(arch, GNU), dotted(max([OLDEST_GLIBC, *needed]))


def refuse(path: Path, libraries: list[str]) -> None:
    if libraries:
        raise PackagingError(f"{path} is not portable: it needs {', '.join(libraries)}")
