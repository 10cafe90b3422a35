"""The additions of the compat image, on which Compose files for MinIO's image run: Debian's tools and three scripts."""

import io
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

PACKAGES = ["bash", "coreutils", "curl", "grep", "sed"]
# These packages count as installed, because only installation scripts need them, and none of those runs.
OMITTED_PACKAGES = ["debconf", "debianutils", "dpkg", "base-files"]
SOURCES = ["http://deb.debian.org/debian bookworm", "http://deb.debian.org/debian-security bookworm-security"]
SCRIPTS = {"minio": "minio.sh", "mc": "mc.sh", "docker-entrypoint.sh": "docker-entrypoint.sh"}
MERGED_INTO_USR = ("bin", "lib", "lib64", "sbin")
LINKS = {
    **{name: f"usr/{name}" for name in MERGED_INTO_USR},
    "usr/bin/sh": "bash",
    "opt/bin/minio": "../../usr/bin/minio",
}

Entry = tuple[tarfile.TarInfo, bytes]


def entries(architecture: str, libraries: list[str]) -> Iterator[Entry]:
    """Yields the files and links for an architecture with Debian's name, such as `amd64`."""
    with tempfile.TemporaryDirectory() as directory:
        for package in download(Path(directory), architecture, PACKAGES + libraries):
            yield from unpack(package)
    for name, source in SCRIPTS.items():
        script = tarfile.TarInfo(f"usr/bin/{name}")
        script.mode = 0o755
        yield script, (Path(__file__).parent / "compat" / source).read_bytes()
    for name, target in LINKS.items():
        link = tarfile.TarInfo(name)
        link.type, link.linkname = tarfile.SYMTYPE, target
        yield link, b""


def download(directory: Path, architecture: str, packages: list[str]) -> list[Path]:
    """Downloads the packages and their dependencies, without changing the state of this machine's APT."""
    apt = ["apt-get", "-qq", "-o", "APT::Sandbox::User="]
    # Ubuntu does not install Debian's keys by default.
    subprocess.run([*apt, "download", "debian-archive-keyring"], cwd=directory, check=True)
    subprocess.run(["dpkg-deb", "-x", next(directory.glob("*.deb")), directory], check=True)
    keyring = directory / "usr/share/keyrings/debian-archive-keyring.gpg"
    (directory / "sources.list").write_text("".join(f"deb [signed-by={keyring}] {it} main\n" for it in SOURCES))
    installed = "Status: install ok installed\nVersion: 99\nArchitecture: all\n\n"
    (directory / "status").write_text("".join(f"Package: {name}\n{installed}" for name in OMITTED_PACKAGES))
    for name in ("lists/partial", "archives/partial", "sources.d"):
        (directory / name).mkdir(parents=True)
    settings = {
        "APT::Architecture": architecture,
        "APT::Architectures": architecture,
        "APT::Update::Error-Mode": "any",
        "Dir::Cache": directory,
        "Dir::Etc::SourceList": directory / "sources.list",
        "Dir::Etc::SourceParts": directory / "sources.d",
        "Dir::State": directory,
        "Dir::State::status": directory / "status",
    }
    apt += [f"--option={name}={value}" for name, value in settings.items()]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "install", "--download-only", "--no-install-recommends", *packages], check=True)
    return sorted((directory / "archives").glob("*.deb"))


def unpack(package: Path) -> Iterator[Entry]:
    """Yields a package's programs, libraries and licence, and the record by which scanners find its version."""
    record = tarfile.TarInfo(f"var/lib/dpkg/status.d/{package.name.split('_')[0]}")
    yield record, subprocess.check_output(["dpkg-deb", "--field", package])
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package]))) as archive:
        for member in archive:
            path = Path(member.name)
            is_unused = "gconv" in path.parts or (path.is_relative_to("usr/share") and path.name != "copyright")
            if member.isdir() or is_unused:
                continue
            entry = tarfile.TarInfo(str("usr" / path if path.parts[0] in MERGED_INTO_USR else path))
            entry.mode = member.mode & 0o755
            if member.issym():
                entry.type, entry.linkname = tarfile.SYMTYPE, member.linkname
                yield entry, b""
            elif content := archive.extractfile(member):
                yield entry, content.read()
