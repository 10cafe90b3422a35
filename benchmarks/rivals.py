"""Installs the other S3 stores from conda-forge, unless they are on PATH."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path

import contenders
import kv

# The binary and the conda package of each store.
RIVALS = {"MinIO": ("minio", "minio-server"), "SeaweedFS": ("weed", "seaweedfs"), "Garage": ("garage", "garage")}


def install(names: Iterable[str]) -> None:
    """Puts the stores on PATH. Call it before entering a network namespace, which cannot reach any registry."""
    for name in names:
        binary, package = RIVALS[name]
        if not shutil.which(binary):
            subprocess.run([contenders.ROOT / "tests/e2e/install.sh", name.lower()], check=True)
            os.environ["PATH"] += f":{kv.CACHE}/e2e-sdks/{package}/bin"


def packaged_version(name: str) -> str:
    """Returns the version of a store's conda package, because the binary of Garage reports only a commit."""
    binary, package = RIVALS[name]
    prefix = Path(shutil.which(binary) or binary).resolve().parent.parent
    records = prefix.glob(f"conda-meta/{package}-[0-9]*.json")
    return next((str(json.loads(it.read_text())["version"]) for it in records), "(unknown version)")
