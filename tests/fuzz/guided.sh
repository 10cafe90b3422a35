#!/usr/bin/env bash
# Runs the fuzz targets led by the code that an input reaches:
#
#     tests/fuzz/guided.sh SECONDS [PART-OF-A-NAME]
#
# builds the library's tests with the counters that libFuzzer reads, and runs each target for so
# many seconds, as many at a time as there are processors. What was worth keeping stays in
# FUZZ_FOLDER, and the next run goes on from there. It fails if a target found something: the
# input is then in a file `found-…` beside the target's log.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
seconds=${1:?how many seconds for each target?}
wanted=${2:-}
target=${CARGO_TARGET_DIR:-$PWD/target}
folder=${FUZZ_FOLDER:-$target/fuzz}
mkdir -p "$folder"

# Only our own crate is compiled anew: what dependencies have of generic code is in it.
wrapper=$folder/rustc
cat >"$wrapper" <<'WRAPPER'
#!/bin/sh
# These executables do not link libFuzzer, which defines the functions that instrumented code calls.
case " $* " in *" --crate-name build_script_build "* | *" --crate-name quorate_features "*) exec "$@" ;; esac
exec "$@" -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares
WRAPPER
chmod +x "$wrapper"
read -ra cargo <<<"${CARGO:-cargo}"
packages=(--package quorate --package quorate-features)
for manifest in $(grep -l '^quorate-fuzz' src/*/Cargo.toml); do
    packages+=(--package "quorate-$(basename "$(dirname "$manifest")")")
done
programs=$(RUSTC_WORKSPACE_WRAPPER=$wrapper "${cargo[@]}" test --no-run --release --locked \
    "${packages[@]}" \
    --lib --features quorate/guided-fuzzing --message-format=json-render-diagnostics |
    sed -n 's/^{"reason":"compiler-artifact".*"executable":"\([^"]*\)".*/\1/p')

export FUZZ_FOLDER=$folder FUZZ_SECONDS=$seconds
while read -r program; do
    "$program" fuzz:: codec::reader::tests::mutated --nocapture | sed -n 's/.*target \([^ ]*\) \([^ ]*\)$/\1 \2/p' |
        { grep -F -- "$wanted" || true; } | sed "s|^|\"$program\" |"
done <<<"$programs" | sort >"$folder/targets"
[[ -s $folder/targets ]] || { echo "no fuzz target matches '$wanted'" >&2; exit 1; }
echo "$(wc -l <"$folder/targets") targets, $seconds s each"

# shellcheck disable=SC2016
xargs -a "$folder/targets" -P "$(nproc)" -n 3 bash -c '
    FUZZ_TARGET=$1 "$0" --exact "$2" --nocapture --test-threads 1 >"$FUZZ_FOLDER/$1.log" 2>&1 &&
        said=passed || said="FOUND SOMETHING"
    done=$(sed -n "s/^stat::number_of_executed_units: *//p" "$FUZZ_FOLDER/$1.log")
    reached=$(sed -n "s/.* cov: \([0-9]*\) .*/\1/p" "$FUZZ_FOLDER/$1.log" | tail -n 1)
    echo "$1: $said, ${done:-?} inputs, ${reached:-?} edges"
    [[ $said == passed ]]
'
