#!/usr/bin/env bash
# The compiler wrapper of `make clippy` and `make doc`. Cargo keeps separate metadata for each wrapper, so with this one
# in common, the documentation reuses what Clippy has checked.
set -euo pipefail

exec clippy-driver "$@" -D warnings
