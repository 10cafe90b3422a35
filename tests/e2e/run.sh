#!/usr/bin/env bash
# Runs the tests of real clients against real nodes. Installs the prerequisites of the selected tests.
#
#   QUORATE_BIN=target/release/quorate tests/e2e/run.sh [pytest's arguments]      # -n 3: in three processes
#   tests/e2e/run.sh --suite quick|rotation|all      # see docs/internals/testing.md
#   E2E_HEAVY=1 tests/e2e/run.sh -m heavy      # the 5 GiB object
set -euo pipefail

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ROOT=$(cd "$HERE/../.." && pwd)
VENV=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-venv
export E2E_TABLES=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-tables
export E2E_SDKS=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-sdks
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$ROOT/target}")
export CARGO_TARGET_DIR
QUORATE_BIN=${QUORATE_BIN:-$CARGO_TARGET_DIR/release/quorate}

fail() { printf 'e2e: %s\n' "$*" >&2; exit 1; }

[[ -x "$QUORATE_BIN" ]] || fail "there is no $QUORATE_BIN: make build, or set QUORATE_BIN"
QUORATE_BIN=$(cd "$(dirname "$QUORATE_BIN")" && pwd)/$(basename "$QUORATE_BIN")
export QUORATE_BIN

"$HERE/install.sh" base
# Folders of a caller's own Python must not shadow the ones that were installed here.
unset PYTHONPATH PYTHONHOME
export PATH="$VENV/bin:$PATH"
cd "$HERE"
exec "$VENV/bin/python" -m pytest "$@"
