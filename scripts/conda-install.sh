#!/usr/bin/env bash
# Installs packages from conda-forge into a directory: with micromamba if it is on the path, otherwise with py-rattler,
# conda's library for Python, at the version in scripts/rocksdb.lock. CONDA_CHANNEL selects a mirror.
#
#     scripts/conda-install.sh DIRECTORY PACKAGE...
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
prefix=${1:?usage: conda-install.sh DIRECTORY PACKAGE...}
shift
channel=${CONDA_CHANNEL:-conda-forge}

if command -v micromamba >/dev/null; then
    exec timeout 600 micromamba create -y -q -p "$prefix" -c "$channel" "$@"
fi

client=$(mktemp -d)
trap 'rm -rf "$client"' EXIT
"$here/install-deps.sh" venv
python3 -m venv "$client"
"$client/bin/pip" --quiet install --require-hashes -r <(sed -n 's/^pip //p' "$here/rocksdb.lock")
timeout 600 "$client/bin/python" - "$prefix" "$channel" "$@" <<'PYTHON'
import asyncio
import sys

from rattler import VirtualPackage, install, solve


async def main(prefix, channel, *packages):
    records = await solve([channel], packages, virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)


asyncio.run(main(*sys.argv[1:]))
PYTHON
