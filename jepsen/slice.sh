#!/usr/bin/env bash
# A few minutes of fault tests, for continuous integration: jepsen/slice.sh RUNNER SERVER [SEED].
# What this machine cannot do is skipped and said to be. It is a failure if that is all that needs
# privileges: splits, disks and clocks would never be tested then, and nobody would know.
set -uo pipefail

runner=$1
server=$2
seed=${3:-1}
# How the runner ends if it had to skip.
skipped_code=77
held=()
skipped=()
broke=()
untested=()
# How many of those that held need privileges.
armed=0
told=$(mktemp)
trap 'rm -f "$told"' EXIT

# Each attempt has a seed of its own: else all would have the same few faults at the same times.
attempt() {
    local code line
    printf '\n--- %s, seed %d\n' "$*" "$seed"
    "$runner" "$@" --seed "$seed" --binary "$server" 2>&1 | tee "$told"
    code=${PIPESTATUS[0]}
    case $code in
        0)
            held+=("$*")
            [[ $1 == kill-one || $1 == kill-all ]] || armed=$((armed + 1))
            ;;
        "$skipped_code") skipped+=("$*") ;;
        # With the first reason, for who sees only the end of a log.
        *) broke+=("$*, seed $seed: $(grep -E -i -m 1 'VIOLATION|^error|^NO FAULT' "$told" | cut -c 1-400)") ;;
    esac
    while IFS= read -r line; do
        untested+=("$*: $line")
    done < <(grep -E '^(fault .*: NONE of|SKIPPED in) ' "$told")
    seed=$((seed + 1))
}

attempt kill-one --seconds 15
attempt kill-all --seconds 15
attempt split-sides --seconds 15
attempt run list dgp --seconds 15
attempt run cas-register clock+pause+halves --seconds 30
attempt run register x --seconds 20
attempt run siblings sm --seconds 20
attempt run kv-register dpr --seconds 30
attempt run packing dp --seconds 20
attempt run events dp --seconds 20
attempt run key-types dp --seconds 15

printf '\n%d held, %d broke, %d were skipped\n' ${#held[@]} ${#broke[@]} ${#skipped[@]}
for one in "${broke[@]}"; do printf 'BROKE: %s\n' "$one"; done
for one in "${skipped[@]}"; do printf 'SKIPPED: %s\n' "$one"; done
for one in "${untested[@]}"; do printf 'UNTESTED: %s\n' "$one"; done
((armed > 0)) || echo 'FAILED: nothing held that needs privileges: no split, disk or clock was tested'
((${#broke[@]} == 0 && armed > 0))
