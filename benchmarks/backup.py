#!/usr/bin/env python3
"""Compares the rate, requests and bytes of a backup and a restore with those of `rclone sync` and restic.

The source is one Quorate node, and the provider is a MinIO server, which counts the requests and bytes. restic cannot
read S3, so it backs up and restores a local directory with the same files, which spares it all requests to the source.
"""

import argparse
import contextlib
import dataclasses
import os
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import contenders
import pages
import rivals

SECRET = contenders.SECRET[:40]
SOURCE, PROVIDER = "http://127.0.0.1:9000", f"http://{contenders.OWN_ADDRESS}:9700"
ROOT_USER = {"MINIO_ROOT_USER": contenders.KEY_ID, "MINIO_ROOT_PASSWORD": SECRET}
KEY = {"AWS_ACCESS_KEY_ID": contenders.KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
ADMIN = {"QUORATE_ADMIN_URL": "http://127.0.0.1:9001", "QUORATE_ADMIN_TOKEN": contenders.SECRET}
# MinIO's counters of requests, received bytes and sent bytes.
COUNTERS = ("total", "traffic_received_bytes", "traffic_sent_bytes")
RCLONE = ("rclone", "--transfers=16", "--checkers=16", "--fast-list", "--s3-no-head")
MIB = 1 << 20


def provider_counters() -> list[float]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{PROVIDER}/minio/metrics/v3/api/requests", timeout=10) as response:
        text = response.read().decode()
    return [sum(map(float, re.findall(rf"(?m)^minio_api_requests_{it}{{.*}} (\S+)$", text))) for it in COUNTERS]


@dataclasses.dataclass
class Run:
    """One set of objects in the source's bucket `data`."""

    program: Path
    folder: Path
    count: int
    size: int

    def call(self, *command: object) -> str:
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "RESTIC_PASSWORD": SECRET, **KEY, **ADMIN}
        for name, endpoint in (("SOURCE", SOURCE), ("PROVIDER", PROVIDER)):
            remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": endpoint}
            variables |= {f"RCLONE_CONFIG_{name}_{option}": value for option, value in remote.items()}
        words = [str(it) for it in command]
        done = subprocess.run(words, env=variables, cwd=self.folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(f"'{' '.join(words)}' exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def measure(self, task: str, *command: object) -> None:
        os.sync()
        before, start = provider_counters(), time.monotonic()
        self.call(*command)
        seconds = time.monotonic() - start
        requests, up, down = (new - old for new, old in zip(provider_counters(), before, strict=True))
        rates = f"{seconds:,.1f} | {self.count / seconds:,.0f} | {self.count * self.size / MIB / seconds:,.1f}"
        traffic = f"{requests:,.0f} | {up / MIB:,.1f} | {down / MIB:,.1f}"
        print(f"| {self.count:,} × {self.size // 1024:,} KiB | {task} | {rates} | {traffic} |", flush=True)

    def fill(self) -> None:
        """Writes files that no tool can compress or deduplicate, and uploads them."""
        for number in range(self.count):
            file = self.folder / "files" / f"{number // 1000:03}" / str(number)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(os.urandom(self.size))
        self.call(*RCLONE, "copy", "files", "source:data")

    def check(self, restored: str) -> None:
        self.call(*RCLONE, "check", "files", restored)

    def quorate(self) -> None:
        variables = {**KEY, "AWS_ENDPOINT_URL": PROVIDER, "BACKUP_BUCKET": "quorate"}
        (self.folder / "backup.env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
        (self.folder / "passphrase").write_text(SECRET)
        backup, files = (self.program, "backup"), ("--backup=backup.env", "--passphrase-file=passphrase")
        self.measure("Quorate, backup", *backup, "setup", *files)
        # Otherwise the restored buckets would be backed up during the measurements.
        self.call(*backup, "stop")
        self.measure("Quorate, restore", *backup, "restore", "data", "--as=by-quorate", "--to=latest", *files)
        self.check("source:by-quorate")

    def rclone(self) -> None:
        self.measure("rclone, backup", *RCLONE, "sync", "--checksum", "source:data", "provider:rclone")
        self.measure("rclone, restore", *RCLONE, "sync", "--checksum", "provider:rclone", "source:by-rclone")
        self.check("source:by-rclone")

    def restic(self) -> None:
        restic = ("restic", f"--repo=s3:{PROVIDER}/restic")
        self.call(*restic, "init")
        self.measure("restic, backup of files", *restic, "backup", "files")
        self.measure("restic, restore to files", *restic, "--no-cache", "restore", "latest", "--target=by-restic")
        self.check("by-restic/files")


@contextlib.contextmanager
def stores(program: Path) -> Iterator[Path]:
    """Starts an empty source and an empty provider, and yields a directory beside theirs."""
    quiet = {f"MINIO_{it}": "off" for it in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    source = {"QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true", "QUORATE_ADMIN__TOKEN": contenders.SECRET}
    checks = [f"{it}/minio/health/cluster" for it in (SOURCE, PROVIDER)]
    with contenders.Processes() as run:
        run.start(program, "server", "--address=:9000", run.made("source"), **ROOT_USER, **source)
        minio = ("minio", "server", "--quiet", f"--address={PROVIDER.removeprefix('http://')}", run.made("provider"))
        run.start(*minio, MINIO_CI_CD="1", MINIO_PROMETHEUS_AUTH_TYPE="public", **ROOT_USER, **quiet)
        contenders.until("a store is not healthy", lambda: all(contenders.status_of(it) == 200 for it in checks))
        yield run.made("client")
    contenders.until("a store still listens", lambda: not any(contenders.status_of(it) for it in checks))


def main() -> None:
    tools = {it.__name__: it for it in (Run.quorate, Run.rclone, Run.restic)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--objects", type=int, default=100_000, help="number of 4 KiB objects (default: 100000)")
    parser.add_argument("--large", type=int, default=16, help="number of 64 MiB objects (default: 16)")
    parser.add_argument("--tools", nargs="+", choices=tools, default=tools, help="tools to measure (default: all)")
    options = parser.parse_args()
    rivals.install(["MinIO"])
    if not (shutil.which("rclone") and shutil.which("restic")):
        subprocess.run([contenders.ROOT / "tests/e2e/install.sh", "base", "restic"], check=True)
    contenders.enter_own_network(65536)
    versions = [" ".join(contenders.output(it, "version").split()[:2]) for it in ("rclone", "restic")]
    print(f"Hardware: {pages.hardware()}. Tools: {', '.join(versions)}.\n")
    print("| Objects | Task | Seconds | Objects/s | MiB/s | Requests | MiB up | MiB down |\n|---|---|" + "--:|" * 6)
    for count, size in ((options.objects, 4096), (options.large, 64 * MIB)):
        if count:
            with stores(options.program.resolve()) as folder:
                run = Run(options.program.resolve(), folder, count, size)
                run.fill()
                for name, measure in tools.items():
                    if name in options.tools:
                        measure(run)


if __name__ == "__main__":
    main()
