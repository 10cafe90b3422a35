#!/usr/bin/env bash
# Builds an earlier commit as DIR/release/quorate. The default is the previous release.
set -euo pipefail

COMMIT=${2:-cdb732a}
target=${1:?usage: former.sh DIR [COMMIT]}

[[ ! -x $target/release/quorate ]] || exit 0
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
git cat-file -e "$COMMIT" 2>/dev/null || {
    echo "this clone lacks commit $COMMIT: git fetch --unshallow" >&2
    exit 1
}
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
# Cargo compares modification times, so files with the commit's date could pass for already compiled.
git archive "$COMMIT" | tar -x --touch -C "$source"
# Earlier commits lack the compiler wrapper, which changes only test executables and incremental builds.
grep -v '^rustc-workspace-wrapper' config/quick.toml >"$source/config/quick.toml"
eval "$(scripts/prebuilt-rocksdb.sh)"
# Compiled dependencies are shared with the checkout. Up to 0e08512, the package `quorate` is the whole server.
# Later commits have the checkout's crates. Another profile for the lowest crate gives them all other file names.
export CARGO_BUILD_BUILD_DIR=${CARGO_TARGET_DIR:-$PWD/target} CARGO_INCREMENTAL=0
cd "$source"
${CARGO:-cargo} --config config/quick.toml --config profile.release.package.quorate.opt-level=1 \
    --config profile.release.package.quorate.codegen-units=4 \
    --config profile.release.package.quorate-base.codegen-units=3 \
    build --release --locked --workspace --bin quorate --target-dir "$target"
