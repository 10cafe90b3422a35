#!/usr/bin/env bash
# Spares builds the quarter of an hour that RocksDB takes to compile. The Makefile does so by itself, unless it is
# called with ROCKSDB=compile; if you call cargo yourself, type this first:
#
#     eval "$(scripts/prebuilt-rocksdb.sh)"
#
# It prints what makes cargo link with conda-forge's build of the very version that Cargo.lock names, kept in DIR (first
# argument, or ~/.cache/quorate/rocksdb). That becomes part of the program, as a compiled one would, but computes its
# checksums without the processor's help: what ships is compiled. Where that version is not to be had, it says so and
# prints nothing, and the next build compiles RocksDB.
set -euo pipefail

[[ "${ROCKSDB:-}" != compile && -z "${ROCKSDB_LIB_DIR:-}" ]] || exit 0
cd "$(dirname "${BASH_SOURCE[0]}")/.."
directory=${1:-$HOME/.cache/quorate/rocksdb}

compiles_instead() {
    echo "rocksdb: $1: the build compiles it instead, which takes 15 to 30 minutes on two cores" >&2
    exit 0
}

# Later builds do not wait for the same answer.
gives_up() {
    rm -rf "$work"
    touch "$built/compiled"
    compiles_instead "$1 (to try again: rm -r $built)"
}

locked() {
    sed -n "s/^$1 //p" scripts/rocksdb.lock
}

# One archive of both, so that programs need neither on the machine where they run. RocksDB also names functions of
# compressions that Quorate never uses; as weak symbols they may be missing.
merge() {
    local libraries=$1/lib weakened=$1/weakened.a unused=() name
    for name in '*snappy*' 'ZSTD_*' 'ZDICT_*' 'deflate*' 'inflate*'; do
        unused+=(--weaken-symbol="$name")
    done
    # Not in place: the file is a link into the installer's own store.
    objcopy --wildcard "${unused[@]}" "$libraries/librocksdb.a" "$weakened" &&
        ar -M <<<"CREATE $2
ADDLIB $weakened
ADDLIB $(compgen -G "$libraries/gcc/*/*/libstdc++.a")
SAVE
END"
}

version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = ".*+\(.*\)"$/\1/p}' Cargo.lock)
case "$(uname -sm)" in
    "Linux x86_64") platform=linux-64 ;;
    "Linux aarch64") platform=linux-aarch64 ;;
    *) compiles_instead "there is none for $(uname -sm)" ;;
esac
mapfile -t packages < <(locked "$platform")
[[ "${packages[*]}" == *"rocksdb==$version["* ]] ||
    compiles_instead "scripts/rocksdb.lock does not name version $version"

built=$directory/$version-static
# Several builds may begin at once.
mkdir -p "$directory"
exec 9>"$directory/lock"
flock 9
[[ ! -e "$built/compiled" ]] || exit 0
if [[ ! -e "$built/librocksdb.a" ]]; then
    echo "rocksdb: taking version $version from conda-forge" >&2
    work=$directory/installing
    rm -rf "$work" "$built"
    mkdir "$built"
    scripts/conda-install.sh "$work" "${packages[@]}" >&2 || gives_up "conda-forge's build could not be installed"
    merge "$work" "$work/merged.a" || gives_up "conda-forge's build could not be unpacked"
    mv "$work/merged.a" "$built/librocksdb.a"
    rm -rf "$work"
fi

printf 'export ROCKSDB_LIB_DIR=%q ROCKSDB_STATIC=1\n' "$built"
