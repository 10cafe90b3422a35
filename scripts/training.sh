#!/usr/bin/env bash
# Lets the compiler see which code is hot (profile-guided optimisation; "The rustc book", the chapter of that name).
# It builds a program that counts, puts a local cluster of it to work, and prints the path of a file for cargo:
#
#     cargo build --release --target "$(rustc --print host-tuple)" --config "$(scripts/training.sh)"
#
# The counts go by the names of functions, which depend on the target and on every setting of the profile: both builds
# must have the same. With TRAINING=none, or a Rust that cannot count, the file asks for nothing.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
HOST=$(rustc --print host-tuple)
WORK=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/training")
MERGE=$(rustc --print sysroot)/lib/rustlib/$HOST/bin/llvm-profdata
CLUSTER=scripts/local-cluster.sh
export QUORATE_BIN=$WORK/$HOST/release/quorate CLUSTER_TRAINS_IN=$WORK
CLUSTER_FOLDER=$WORK/training-cluster
LOAD_SECONDS=2

# Writes a configuration of that name, whose flags cargo adds to those of .cargo/config.toml, and prints its path.
configuration() {
    local flag=${2:+"'$2'"}
    printf '[target.%s]\nrustflags = [%s]\n' "$HOST" "$flag" >"$WORK/$1.toml"
    echo "$WORK/$1.toml"
}

untrained() {
    echo "training: $1: the program will be built without" >&2
    configuration none
    exit 0
}

# The client runs the same program, and its counts are of no use.
client() { LLVM_PROFILE_FILE=/dev/null "$@" >>"$WORK/log" 2>&1; }

load() { client "$CLUSTER" bench "$@" --duration "${LOAD_SECONDS}s"; }

small_loads() {
    local operation
    for operation in put get mixed list delete; do load "$operation" --bucket "$1" --keys 2000; done
}

large_loads() {
    local size
    for size in 64KiB 1MiB 10MiB; do
        load put --bucket "$1" --size "$size" --prefix "$size/" --keys 24
        load get --bucket "$1" --size "$size" --prefix "$size/" --keys 24
    done
}

# As SDKs put: with a checksum that the server computes. These are wrong, which shows only at the end.
checksummed_puts() {
    local sum
    head --bytes 20M /dev/urandom >"$CLUSTER_FOLDER/body"
    for sum in crc32:AAAAAA== crc64nvme:AAAAAAAAAAA=; do
        curl --noproxy '*' --silent --upload-file "$CLUSTER_FOLDER/body" \
            --aws-sigv4 "aws:amz:$AWS_DEFAULT_REGION:s3" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
            --header x-amz-content-sha256:UNSIGNED-PAYLOAD --header "x-amz-checksum-$sum" "$AWS_ENDPOINT_URL/strong/summed" |
            grep BadDigest >/dev/null || echo "training: none of ${sum%:*}: it needs curl 7.75 or later"
    done
}

# Code that is not run here is compiled to be small rather than quick. Not run are the key-value API, TLS to
# clients, uploads in parts, copies, versions, and bodies in signed chunks.
work() {
    local bucket
    for bucket in strong eventual coded; do
        client "$QUORATE_BIN" bucket create $bucket --owner "$AWS_ACCESS_KEY_ID" --level "${bucket/coded/strong}"
    done
    client "$QUORATE_BIN" bucket set coded --class STANDARD_IA
    LOAD_SECONDS=4 small_loads strong
    small_loads eventual
    load create --bucket strong --prefix new/
    load replace --bucket strong --prefix same/
    large_loads strong
    large_loads coded
    checksummed_puts
    client "$QUORATE_BIN" encryption on
    load mixed --bucket strong --size 2MiB --prefix encrypted/ --keys 24
    client "$QUORATE_BIN" encryption off
    "$CLUSTER" node-stop 4
    load get --bucket coded --size 10MiB --prefix 10MiB/ --keys 24 --skip-fill
    load put --bucket eventual --prefix missed/
    "$CLUSTER" node-start 4
    load get --bucket eventual --prefix missed/ --skip-fill
}

train() {
    "$CLUSTER" clean
    rm -rf "$WORK"/{counts,log,trained}
    export LLVM_PROFILE_FILE=$WORK/counts/%p.profraw
    trap '"$CLUSTER" stop >&2; echo "training: it failed; see $WORK/log and $CLUSTER_FOLDER" >&2' EXIT
    MORE_CONFIG=$'[classes]\nSTANDARD_IA = "2+2"' "$CLUSTER" start 4 >/dev/null
    # shellcheck disable=SC1091
    source "$CLUSTER_FOLDER/cluster.env"
    work
    # A node writes its counts when it ends.
    "$CLUSTER" clean
    trap - EXIT
    "$MERGE" merge --output "$WORK/profile" "$WORK"/counts/*
    sha256sum "$QUORATE_BIN" scripts/training.sh >"$WORK/trained"
}

mkdir -p "$WORK"
[[ "${TRAINING:-}" != none ]] || untrained "TRAINING is none"
[[ ! -v RUSTFLAGS && ! -v CARGO_ENCODED_RUSTFLAGS ]] || untrained "RUSTFLAGS is set, and takes the place of these flags"
[[ -x "$MERGE" ]] || { rustup component add llvm-tools >&2 && [[ -x "$MERGE" ]]; } || untrained "this Rust has no llvm-tools"
eval "$(scripts/prebuilt-rocksdb.sh)"
${CARGO:-cargo} build --release --locked --bin quorate --target "$HOST" --target-dir "$WORK" \
    --config "$(configuration counting -Cprofile-generate)" >&2
sha256sum --check --status "$WORK/trained" 2>/dev/null || train >&2
configuration trained "-Cprofile-use=$WORK/profile"
