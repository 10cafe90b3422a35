#!/usr/bin/env bash
# Runs fresh simulation seeds for a third of the given time, and then the slow tests that have waited longest.
# A failure does not stop the later parts. `make soak` builds the binaries and calls this script.
# SOAK_PART=seeds or SOAK_PART=tests gives all the time to one part, so that two machines can share a run.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
if [[ ! ${1:-} =~ ^([1-9][0-9]{0,5})([smh]?)$ ]]; then
    echo "soak: invalid duration '${1:-}'; use seconds, minutes or hours, such as FOR=600, FOR=20m or FOR=2h" >&2
    exit 2
fi
case ${BASH_REMATCH[2]} in
h) seconds=$((BASH_REMATCH[1] * 3600)) ;;
m) seconds=$((BASH_REMATCH[1] * 60)) ;;
*) seconds=${BASH_REMATCH[1]} ;;
esac
case ${SOAK_PART:-} in
'') seed_seconds=$((seconds / 3)) ;;
seeds) seed_seconds=$seconds ;;
tests) seed_seconds=0 ;;
*)
    echo "soak: invalid part '$SOAK_PART'; use SOAK_PART=seeds or SOAK_PART=tests" >&2
    exit 2
    ;;
esac
first=$((SRANDOM + 1000000))
failed=()

sweep() {
    "${CARGO_TARGET_DIR:-target}/release/quorate-simulation" --seeds 1000000 --no-shrink "$@"
}

if [[ ${SOAK_PART:-} != tests ]]; then
    echo "soak: the seeds start at $first"
    sweep --first "$first" --within $((seed_seconds * 2 / 3)) --scenario sites || failed+=("the combined simulation")
    sweep --first $((first + 1000000)) --within $((seed_seconds / 3)) || failed+=("the sweep of all scenarios")
fi
if [[ ${SOAK_PART:-} != seeds ]]; then
    tests/e2e/run.sh --suite soak --seconds $((seconds - seed_seconds)) || failed+=("the slow tests")
    echo "soak: commit tests/e2e/last_passed.json, so that the next run takes other tests"
fi
for part in "${failed[@]}"; do
    echo "soak: $part failed" >&2
done
((${#failed[@]} == 0))
