#!/usr/bin/env bash
# What the ways to keep bytes cost, side by side on six nodes: three copies, 4+2, and three encrypted copies.
# Objects of 10 MiB; processor time of all nodes for each GiB, and bytes on disks for each byte that was put.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
CLUSTER=scripts/local-cluster.sh
QUORATE_BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}
FOR=${FOR:-4s}
TURNS=${TURNS:-3}
SIZE=$((10 << 20))

if [[ -d .local ]]; then
    echo "there is a local cluster already; it would distort the figures: make cluster-clean" >&2
    exit 1
fi
"$CLUSTER" start 6 >/dev/null
trap '"$CLUSTER" clean >/dev/null' EXIT
# shellcheck disable=SC1091
source .local/cluster.env
nodes=(1 2 3 4 5 6)

field() { python3 -c 'import json, sys; report = json.load(sys.stdin); print(eval(sys.argv[1]))' "$1"; }
on_disks() { du --summarize --total --bytes .local/node-*/data/segments | tail -n 1 | cut -f 1; }

# Prints the report of one load on a bucket.
bench() {
    local bucket=$1 node arguments=()
    shift
    for node in "${nodes[@]}"; do
        arguments+=(--endpoint "http://127.0.0.1:$((8990 + 10 * node))" --pid "$(cat ".local/node-$node/pid")")
    done
    "$QUORATE_BIN" bench "$@" --bucket "$bucket" --size "$SIZE" --concurrency 8 --duration "$FOR" "${arguments[@]}" -o json
}

# One turn of a bucket: seconds for each GiB of puts and of gets, and bytes on disks for each byte.
turn() {
    local bucket=$1 before put
    "$QUORATE_BIN" encryption "$([[ $bucket == encrypted ]] && echo on || echo off)" >/dev/null
    before=$(on_disks)
    put=$(bench "$bucket" put --prefix "$2/")
    sleep 1
    echo "$bucket put $(field 'report["servers"]["cpu_seconds_per_gib"]' <<<"$put")"
    echo "$bucket disk $(field "round($(($(on_disks) - before)) / report['measured'][0]['operations'] / $SIZE, 2)" <<<"$put")"
    echo "$bucket get $(bench "$bucket" get --prefix "read/" --keys 24 | field 'report["servers"]["cpu_seconds_per_gib"]')"
}

measure() {
    local bucket number
    for number in $(seq "$TURNS"); do
        for bucket in copies coded encrypted; do turn "$bucket" "$number"; done
    done
    # They are one zone, so every head keeps a majority.
    "$CLUSTER" node-kill 3 >/dev/null
    "$CLUSTER" node-kill 6 >/dev/null
    nodes=(1 2 4 5)
    sleep 5
    for number in $(seq "$TURNS"); do
        echo "coded get,two-nodes-dead $(bench coded get --prefix read/ --keys 24 --skip-fill |
            field 'report["servers"]["cpu_seconds_per_gib"]')"
    done
}

for bucket in copies coded encrypted; do
    "$QUORATE_BIN" bucket create $bucket --owner "$AWS_ACCESS_KEY_ID" >/dev/null
done
"$QUORATE_BIN" bucket set coded --class STANDARD_IA >/dev/null

measure | python3 -c '
import collections, statistics, sys
figures = collections.defaultdict(list)
for bucket, what, figure in map(str.split, sys.stdin):
    figures[what, bucket].append(float(figure))
for (what, bucket), turns in sorted(figures.items()):
    print(f"{what:20}{bucket:11}median {statistics.median(turns):6.2f}  of {turns}")'
