"""Packs one binary as a tarball, a Debian package, a wheel, npm packages and a jar."""

import gzip
import json
import os
import shutil
import sys
import tarfile
import zipfile
from dataclasses import replace
from pathlib import Path

import notices
from binary import (
    GNU,
    HOST_ARCH,
    MACOS,
    MUSL,
    OLDEST_GLIBC,
    OLDEST_MACOS,
    ROOT,
    Binary,
    Target,
    dotted,
    output,
)

SUMMARY = "Transactional outbox relay, HTTP API and admin tools"
LICENCE = "MIT OR Apache-2.0"
LICENCE_FILES = ("LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY")
UNIT = "sendoff-relay.service"
# Each shell's file name, and where Debian keeps it.
COMPLETIONS = {
    "bash": ("sendoff.bash", "bash-completion/completions/sendoff"),
    "zsh": ("_sendoff", "zsh/vendor-completions/_sendoff"),
    "fish": ("sendoff.fish", "fish/vendor_completions.d/sendoff.fish"),
}
NPM_PLATFORMS = ("darwin-arm64", "darwin-x64", "linux-arm64", "linux-x64", "linuxmusl-arm64", "linuxmusl-x64")
POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>sendoff</groupId>
  <artifactId>sendoff-cli</artifactId>
  <version>{version}</version>
</project>
"""


def pack(binary: Binary, work: Path, out: Path, *, for_registry: bool) -> None:
    os.umask(0o022)
    files = gather(binary, work / f"sendoff-{binary.version}-{binary.target}")
    tarball(files, out / f"{files.name}.tar.gz")
    if binary.target.system != GNU:
        jar(binary, files, out)
    for labelled in labels(binary):
        stage = work / labelled.target.system
        if labelled.target.system == GNU:
            deb(labelled, files, stage / "deb", out)
        wheel(labelled, files, stage / "wheel", out)
        npm_platform(labelled, files, stage / "npm-platform", out)
    npm_launcher(binary, files, work / "npm-launcher", out, for_registry=for_registry)


def labels(binary: Binary) -> list[Binary]:
    """pip and npm choose a package by the system's C library, so a cross-built static binary is offered for glibc too."""
    if binary.target.arch == HOST_ARCH or binary.target.system != MUSL:
        return [binary]
    return [binary, replace(binary, target=Target(binary.target.arch, GNU), glibc=dotted(OLDEST_GLIBC))]


def write(path: Path, content: str | bytes, *, executable: bool = False) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(0o755 if executable else 0o644)


def copy(source: Path, path: Path, *, executable: bool = False) -> None:
    write(path, source.read_bytes(), executable=executable)


def gather(binary: Binary, files: Path) -> Path:
    """Lays out the tarball, from which the other formats take their files."""
    copy(binary.path, files / "sendoff", executable=True)
    for name in ("README.md", "LICENSE-APACHE", "LICENSE-MIT", f"deploy/{UNIT}"):
        copy(ROOT / name, files / Path(name).name)
    write(files / "LICENSE-THIRD-PARTY", notices.collect(binary.target))
    for shell, (name, _) in COMPLETIONS.items():
        write(files / "completions" / name, binary.run("completions", shell))
    binary.run("man", files / "man")
    return files


def tarball(files: Path, path: Path) -> None:
    def owned_by_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = 0
        member.uname = member.gname = "root"
        member.mtime = int(member.mtime)
        return member

    with tarfile.open(path, "w:gz", compresslevel=6) as archive:
        archive.add(files, files.name, filter=owned_by_root)


def deb(binary: Binary, files: Path, stage: Path, out: Path) -> None:
    source, share = ROOT / "packaging/deb", stage / "usr/share"
    copy(files / "sendoff", stage / "usr/bin/sendoff", executable=True)
    copy(files / UNIT, stage / "usr/lib/systemd/system" / UNIT)
    copy(source / "sendoff.toml", stage / "etc/sendoff.toml")
    write(share / "doc/sendoff/copyright", b"\n".join((files / name).read_bytes() for name in LICENCE_FILES))
    for name, path in COMPLETIONS.values():
        copy(files / "completions" / name, share / path)
    for page in (files / "man").iterdir():
        write(share / f"man/man1/{page.name}.gz", gzip.compress(page.read_bytes(), mtime=0))

    size_kib = sum(file.stat().st_size for file in stage.rglob("*")) // 1024
    arch = {"x86_64": "amd64", "aarch64": "arm64"}[binary.target.arch]
    control = (source / "control").read_text()
    # A tilde sorts a pre-release before its release.
    version = binary.version.replace("-", "~")
    write(stage / "DEBIAN/control", control.format(version=version, arch=arch, glibc=binary.glibc, size_kib=size_kib))
    write(stage / "DEBIAN/conffiles", "/etc/sendoff.toml\n")
    for script in ("postinst", "prerm", "postrm"):
        copy(source / script, stage / "DEBIAN" / script, executable=True)
    # Ubuntu's default is zstd, which older Debian releases cannot unpack.
    output("dpkg-deb", "--root-owner-group", "-Zxz", "-z2", "--build", stage, out / f"sendoff_{binary.version}_{arch}.deb")


def wheel(binary: Binary, files: Path, stage: Path, out: Path) -> None:
    """The binary itself is the wheel's script, so no Python process stands in front of it."""
    arch = binary.target.arch
    platform = {
        GNU: f"manylinux_{binary.glibc}_{arch}",
        MUSL: f"musllinux_1_2_{arch}",
        MACOS: f"macosx_{OLDEST_MACOS}_{arch.replace('aarch64', 'arm64')}",
    }[binary.target.system]
    # Python writes 1.0.0-rc.1 as 1.0.0rc.1.
    version = binary.version.replace("-", "")
    info = stage / f"sendoff_cli-{version}.dist-info"
    copy(files / "sendoff", stage / f"sendoff_cli-{version}.data/scripts/sendoff", executable=True)
    for name in LICENCE_FILES:
        copy(files / name, info / "licenses" / name)
    metadata = [
        "Metadata-Version: 2.4",
        "Name: sendoff-cli",
        f"Version: {version}",
        f"Summary: {SUMMARY}",
        f"License-Expression: {LICENCE}",
        *(f"License-File: {name}" for name in LICENCE_FILES),
    ]
    write(info / "METADATA", "\n".join(metadata) + "\n")
    tag = f"py3-none-{platform.replace('.', '_')}"
    write(info / "WHEEL", f"Wheel-Version: 1.0\nGenerator: sendoff\nRoot-Is-Purelib: false\nTag: {tag}\n")
    output(sys.executable, "-m", "wheel", "pack", "--dest-dir", out, stage)


def jar(binary: Binary, files: Path, out: Path) -> None:
    """Linux has one jar, with the static binary. Platforms have os-maven-plugin's names."""
    arch = binary.target.arch
    platform = f"{'osx' if binary.target.system == MACOS else 'linux'}-{arch.replace('aarch64', 'aarch_64')}"
    with zipfile.ZipFile(out / f"sendoff-cli-{binary.version}-{platform}.jar", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("META-INF/MANIFEST.MF", "Manifest-Version: 1.0\n")
        # `mvn install:install-file` reads the coordinates from it.
        archive.writestr("META-INF/maven/sendoff/sendoff-cli/pom.xml", POM.format(version=binary.version))
        for name in LICENCE_FILES:
            archive.write(files / name, f"META-INF/{name}")
        archive.write(files / "sendoff", f"sendoff/bin/{platform}/sendoff")


def npm_platform(binary: Binary, files: Path, stage: Path, out: Path) -> None:
    cpu = {"x86_64": "x64", "aarch64": "arm64"}[binary.target.arch]
    for name in ("sendoff", *LICENCE_FILES):
        copy(files / name, stage / name, executable=name == "sendoff")
    system = "linuxmusl" if binary.target.system == MUSL else sys.platform
    fields: dict[str, object] = {"name": f"sendoff-cli-{system}-{cpu}", "os": [sys.platform], "cpu": [cpu]}
    # Yarn would otherwise be free to keep the binary in a zip file.
    fields["preferUnplugged"] = True
    if binary.target.system != MACOS:
        fields["libc"] = ["glibc" if binary.glibc else "musl"]
    npm_pack(binary, fields, stage, out)


def npm_launcher(binary: Binary, files: Path, stage: Path, out: Path, *, for_registry: bool) -> None:
    shutil.copytree(ROOT / "packaging/npm", stage)
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        copy(files / name, stage / name)
    fields: dict[str, object] = {"name": "sendoff-cli", "bin": {"sendoff": "sendoff"}}
    # Otherwise npm would look these names up on the public registry, where anyone can take them.
    if for_registry:
        fields["optionalDependencies"] = {f"sendoff-cli-{platform}": binary.version for platform in NPM_PLATFORMS}
    npm_pack(binary, fields, stage, out)


def npm_pack(binary: Binary, fields: dict[str, object], stage: Path, out: Path) -> None:
    manifest = fields | {"version": binary.version, "description": SUMMARY, "license": LICENCE}
    write(stage / "package.json", json.dumps(manifest, indent=2) + "\n")
    output("npm", "pack", "--loglevel", "warn", "--pack-destination", out, stage)
