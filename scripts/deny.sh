#!/usr/bin/env bash
# Checks the licences, sources and duplicate versions of all crates against config/deny.toml.
# Arguments select other checks, such as `advisories`.
# Installs a pinned cargo-deny into a cache directory on first use.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
VERSION=0.19.0
TOOL=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/cargo-deny-$VERSION

(($#)) || set -- licenses bans sources
[[ -x $TOOL/bin/cargo-deny ]] || scripts/conda-install.sh "$TOOL" "cargo-deny=$VERSION"
exec "$TOOL/bin/cargo-deny" --workspace --locked check --config config/deny.toml "$@"
