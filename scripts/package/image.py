#!/usr/bin/env python3
"""Writes an OCI image of one program, without a container engine.

The archive is an OCI layout, and `docker load` reads it, too. Beside the program it holds its C library, from Debian's
packages or Ubuntu's, the certificates of this machine, and a folder for data that any user of the group 0 may write.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import subprocess
import tarfile
import tempfile
import time
from pathlib import Path

import compat_image

LIBRARIES = ["libc.so.6", "libm.so.6", "libpthread.so.0", "libdl.so.2", "librt.so.1", "libresolv.so.2"]
# The libraries that a binary may need if Zig did not link it, and their packages.
RUNTIMES = {"libgcc_s.so.1": "libgcc-s1", "libstdc++.so.6": "libstdc++6"}
# Of each architecture: what images call it, Debian's name, and where programs look for their loader.
ARCHITECTURES = {
    "x86_64": ("amd64", "amd64", "lib64/ld-linux-x86-64.so.2"),
    "aarch64": ("arm64", "arm64", "lib/ld-linux-aarch64.so.1"),
}
CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")
USER = 10001
PASSWD = f"root:x:0:0::/:/usr/sbin/nologin\nquorate:x:{USER}:0::/data:/usr/sbin/nologin\n"
SECOND = 1_000_000_000


def main():
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--program", type=Path, required=True)
    options.add_argument("--licences", type=Path, required=True)
    options.add_argument("--architecture", choices=ARCHITECTURES, required=True)
    options.add_argument("--version", required=True)
    options.add_argument("--to", type=Path, required=True)
    options.add_argument("--compat", action="store_true", help="add a shell and tools for MinIO's Compose files")
    options.add_argument("--compression", type=int, default=6, help="the gzip level, from 0 to 9")
    options = options.parse_args()
    moment = int(os.environ.get("SOURCE_DATE_EPOCH") or committed())
    layer = Layer(moment)
    layer.file("usr/bin/quorate", options.program.read_bytes(), 0o755)
    layer.file("usr/share/doc/quorate/copyright", options.licences.read_bytes())
    config = configuration(options, moment)
    needed = subprocess.check_output(["readelf", "--dynamic", options.program], text=True)
    runtimes = {name: package for name, package in RUNTIMES.items() if name in needed}
    if options.compat:
        for entry, content in compat_image.entries(ARCHITECTURES[options.architecture][1], [*runtimes.values()]):
            layer.add(entry.name, entry.mode, entry.type, content, entry.linkname)
        # Files for MinIO's image expect to run as root, and may move the port that a built-in check would probe.
        config["config"].update(User="0:0", Entrypoint=["/usr/bin/docker-entrypoint.sh"], WorkingDir="/")
        del config["config"]["Healthcheck"]
    else:
        add_c_library(layer, options.architecture, runtimes)
    layer.file("etc/passwd", PASSWD.encode())
    layer.file("etc/group", b"root:x:0:\n")
    if CERTIFICATES.exists():
        layer.file(str(CERTIFICATES)[1:], CERTIFICATES.read_bytes())
    layer.folder("data", 0o775)
    # A new named volume inherits the permissions of its mount point.
    for number in range(1, 17):
        layer.folder(f"data{number}", 0o775)
    layer.folder("tmp", 0o1777)
    # A container that restarts finds here on which file systems its volumes were.
    layer.folder("var/lib/quorate-state", 0o775)
    for mounted in ("dev", "proc", "sys"):
        layer.folder(mounted)
    write(options.to, layer.close(), config, "compat" if options.compat else "latest", options.compression)


def committed():
    """When the sources were committed: the same sources make the same image."""
    return subprocess.check_output(["git", "log", "-1", "--format=%ct"], text=True, cwd=Path(__file__).parent)


class Layer:
    """An archive of files that all belong to root."""

    def __init__(self, moment):
        self.moment = moment
        self.bytes = io.BytesIO()
        self.archive = tarfile.open(fileobj=self.bytes, mode="w", format=tarfile.PAX_FORMAT)
        self.folders = set()

    def add(self, name, mode, kind, content=b"", link=""):
        for parent in reversed(Path(name).parents):
            if parent.name and str(parent) not in self.folders:
                self.folder(str(parent))
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode, entry.mtime, entry.size = kind, mode, self.moment, len(content)
        entry.linkname = link
        self.archive.addfile(entry, io.BytesIO(content))

    def file(self, name, content, mode=0o644):
        self.add(name, mode, tarfile.REGTYPE, content)

    def folder(self, name, mode=0o755):
        self.folders.add(name)
        self.add(name, mode, tarfile.DIRTYPE)

    def close(self):
        self.archive.close()
        return self.bytes.getvalue()


def add_c_library(layer, architecture, runtimes):
    """What each program needs that is not static."""
    _, debian, loader = ARCHITECTURES[architecture]
    is_own = architecture == os.uname().machine
    package = "libc6" if is_own else f"libc6-{debian}-cross"
    with tempfile.TemporaryDirectory() as folder:
        download = f"apt-get -qq -o APT::Sandbox::User= download {package} {' '.join(runtimes.values())}"
        subprocess.run(f"{download} && ls *.deb | xargs -I@ dpkg-deb -x @ .", shell=True, cwd=folder, check=True)
        found = {path.name: path for path in Path(folder).rglob("*.so*") if path.is_file()}
        layer.file(loader, found[Path(loader).name].read_bytes(), 0o755)
        for name in [*LIBRARIES, *runtimes]:
            layer.file(f"lib/{architecture}-linux-gnu/{name}", found[name].read_bytes(), 0o755)
        licence = next(Path(folder).rglob("copyright"))
        layer.file("usr/share/doc/libc6/copyright", licence.read_bytes())


def configuration(options, moment):
    """How a container of the image is run, if nobody says otherwise."""
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment))
    server, repository = os.environ.get("GITHUB_SERVER_URL"), os.environ.get("GITHUB_REPOSITORY")
    labels = {
        "title": "Quorate",
        "description": "A leaderless object store with Amazon's S3 API",
        "licenses": "Apache-2.0",
        "version": options.version,
        "created": created,
        # The registry shows the image beside these sources.
        **({"source": f"{server}/{repository}"} if repository else {}),
    }
    return {
        "created": created,
        "architecture": ARCHITECTURES[options.architecture][0],
        "os": "linux",
        "config": {
            "User": f"{USER}:0",
            "Env": [
                "PATH=/usr/bin",
                "QUORATE_NODE__DATA_DIR=/data",
                "QUORATE_ADMIN__LISTEN=:9001",
                "XDG_STATE_HOME=/var/lib/quorate-state",
            ],
            "Entrypoint": ["/usr/bin/quorate"],
            "Cmd": ["server"],
            "WorkingDir": "/data",
            "Volumes": {"/data": {}},
            "ExposedPorts": {port: {} for port in ("9000/tcp", "9001/tcp", "9002/tcp", "9002/udp", "9004/tcp")},
            "StopSignal": "SIGTERM",
            "Healthcheck": {
                "Test": ["CMD", "quorate", "health"],
                "Interval": 10 * SECOND,
                "Timeout": 10 * SECOND,
                "StartPeriod": 60 * SECOND,
            },
            "Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()},
        },
    }


def write(path, layer, config, tag, compression):
    """The archive: blobs by their sums, what the OCI says about them, and what Docker says."""
    blobs = {}

    def blob(kind, content):
        digest = hashlib.sha256(content).hexdigest()
        blobs[digest] = content
        media = f"application/vnd.oci.image.{kind}"
        return {"mediaType": media, "digest": f"sha256:{digest}", "size": len(content)}

    def place(described):
        return "blobs/" + described["digest"].replace(":", "/")

    config["rootfs"] = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    packed = blob("layer.v1.tar+gzip", gzip.compress(layer, compression, mtime=0))
    described = blob("config.v1+json", json.dumps(config).encode())
    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": described,
        "layers": [packed],
    }
    entry = blob("manifest.v1+json", json.dumps(manifest).encode())
    entry["platform"] = {"architecture": config["architecture"], "os": "linux"}
    entry["annotations"] = {
        "io.containerd.image.name": f"docker.io/library/quorate:{tag}",
        "org.opencontainers.image.ref.name": tag,
    }
    index = {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [entry]}
    docker = [{"Config": place(described), "RepoTags": [f"quorate:{tag}"], "Layers": [place(packed)]}]

    archive = Layer(0)
    archive.file("oci-layout", b'{"imageLayoutVersion": "1.0.0"}')
    archive.file("index.json", json.dumps(index).encode())
    archive.file("manifest.json", json.dumps(docker).encode())
    for digest, content in blobs.items():
        archive.file(f"blobs/sha256/{digest}", content)
    path.write_bytes(archive.close())


if __name__ == "__main__":
    main()
