#!/usr/bin/env bash
# Whether the cost of a request stays flat as a bucket grows to KEYS objects, and as one key gets
# VERSIONS versions: three nodes, 8 clients, objects of 100 B, the same requests at each size.
#
# What was written last lies in the nodes' memory: all of a small bucket, little of a large one. So the
# nodes are started again before each size is measured, which leaves all rows in tables on disk, and
# the same reads warm their caches.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
CLUSTER=scripts/local-cluster.sh
export QUORATE_BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}
KEYS=${KEYS:-1000000}
VERSIONS=${VERSIONS:-10000}
FOR=${FOR:-5s}

if [[ -d .local ]]; then
    echo "there is a local cluster already; it would distort the figures: make cluster-clean" >&2
    exit 1
fi
"$CLUSTER" start 3 >/dev/null
trap '"$CLUSTER" clean >/dev/null' EXIT
# shellcheck disable=SC1091
source .local/cluster.env
# boto3 and the AWS CLI would ask a proxy for this machine's nodes.
export NO_PROXY=127.0.0.1 no_proxy=127.0.0.1
pids() { cat .local/node-*/pid; }

# The nodes' processor time since their start, in hundredths of a second.
ticks() { for pid in $(pids); do cat "/proc/$pid/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'; }

# Starts all nodes again, and waits until they have put their tables in order.
settle() {
    local before now=0 tries
    "$CLUSTER" stop >/dev/null
    "$CLUSTER" start 3 >/dev/null
    for ((tries = 0; tries < 60; tries++)); do
        before=$(ticks)
        sleep 2
        now=$(ticks)
        if ((now - before < 20)); then return 0; fi
    done
    echo "the nodes are still at work after two minutes: that is in the figures" >&2
}

# One line of the table: what is measured, then a load.
line() {
    local what=$1 bucket=$2
    shift 2
    # shellcheck disable=SC2046
    "$QUORATE_BIN" bench "$@" --endpoint http://127.0.0.1:9000 --endpoint http://127.0.0.1:9010 \
        --bucket "$bucket" --size 100B --concurrency 8 --pid $(pids) -o json |
        python3 -c 'import json, sys
report = json.load(sys.stdin)
done = report["measured"][0]
latency = done["latency_ms"]
cpu = report["servers"]["cpu_seconds"] * 1000 / max(done["operations"], 1)
print("{:36}{:8.0f}/s   p50 {:6.1f} ms   p99 {:6.1f} ms   {:6.2f} ms of CPU   failed {}".format(
    sys.argv[1], done["operations_per_second"], latency["p50"], latency["p99"], cpu,
    sum(report["errors"].values())))' "$what"
}

there=0
for keys in $((KEYS / 100)) $((KEYS / 10)) "$KEYS"; do
    # Keys are numbered, so each step adds what the last one lacks.
    "$QUORATE_BIN" bench get --endpoint http://127.0.0.1:9000 --endpoint http://127.0.0.1:9010 --bucket wide \
        --prefix "filled-$there/" --keys $((keys - there)) --size 100B --concurrency 64 --duration 1s \
        >/dev/null 2>&1
    settle
    "$QUORATE_BIN" bench get --endpoint http://127.0.0.1:9000 --endpoint http://127.0.0.1:9010 --bucket wide \
        --prefix "filled-$there/" --keys $((keys - there)) --skip-fill --size 100B --concurrency 8 \
        --duration "$FOR" >/dev/null 2>&1
    line "$keys keys: put" wide put --prefix "new-$keys/" --duration "$FOR"
    line "$keys keys: get" wide get --prefix "filled-$there/" --keys $((keys - there)) --skip-fill --duration "$FOR"
    line "$keys keys: list a page" wide list --prefix "filled-$there/" --keys $((keys - there)) --skip-fill --duration "$FOR"
    line "$keys keys: delete" wide delete --prefix "doomed-$keys/" --keys 5000 --duration 60s
    there=$keys
done

# One key with more and more versions: what a put, a get, a page of versions and a deletion take.
versions() {
    python3 - "$@" <<'PY'
import glob
import sys
import time

import boto3
from botocore.config import Config

what, count, tries = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
s3 = boto3.client("s3", config=Config(retries={"max_attempts": 1}))
where = {"Bucket": "deep", "Key": "k"}


def cpu():
    """The nodes' processor time, in milliseconds."""
    fields = [open(f"/proc/{open(pid).read().strip()}/stat").read().split() for pid in glob.glob(".local/node-*/pid")]
    return sum(int(user) + int(system) for *_, user, system in (one[:15] for one in fields)) * 10


def measure(name, ask):
    taken, before = [], cpu()
    for _ in range(tries):
        began = time.perf_counter()
        ask()
        taken.append(time.perf_counter() - began)
    spent = (cpu() - before) / tries
    name = f"{count} versions: {name}"
    print(f"{name:36}{'':10}   p50 {sorted(taken)[tries // 2] * 1000:6.1f} ms{'':18}{spent:6.2f} ms of CPU")


if what == "fill":
    for _ in range(count):
        s3.put_object(**where, Body=b"x")
else:
    made = []
    # Warm, as the nodes have just started.
    for _ in range(tries):
        s3.get_object(**where)["Body"].read()
        s3.list_object_versions(Bucket="deep", Prefix="k", MaxKeys=100)
    measure("put", lambda: made.append(s3.put_object(**where, Body=b"y")["VersionId"]))
    measure("delete a version", lambda: s3.delete_object(**where, VersionId=made.pop()))
    measure("get", lambda: s3.get_object(**where)["Body"].read())
    measure("list a page of 100", lambda: s3.list_object_versions(Bucket="deep", Prefix="k", MaxKeys=100))
PY
}

python3 - <<'PY'
import boto3

s3 = boto3.client("s3")
s3.create_bucket(Bucket="deep")
s3.put_bucket_versioning(Bucket="deep", VersioningConfiguration={"Status": "Enabled"})
PY
there=0
for count in $((VERSIONS / 100)) $((VERSIONS / 10)) "$VERSIONS"; do
    versions fill $((count - there)) 1
    settle
    # Processor time is told in hundredths of a second: so many tries make it precise enough. What the puts
    # add is deleted next.
    versions measure "$count" 200
    there=$count
done
