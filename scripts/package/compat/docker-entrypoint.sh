#!/bin/bash
# The entry point of the compat image. Compose files write the command both with and without the program's name.
set -euo pipefail

[[ ${1:-} != minio && ${1:-} != /usr/bin/minio ]] || shift
exec minio "$@"
