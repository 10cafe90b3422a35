#!/usr/bin/env bash
# Builds what people install, into dist/:
#
#     scripts/package/build.sh [ARCHITECTURE...]     # x86_64, aarch64; this machine's comes first. Without any: that
#                                                   # one, and the other if this Rust can get its standard library
#
# Zig compiles and links, so that programs run with the C library of systems since 2019, whatever is installed here.
# PROGRAM=FILE packs a program that is there, to try the packages without the hours that a build takes.
#
# Several machines can share a build. COMPILE_ONLY=1 writes only dist/quorate-linux-ARCHITECTURE, and BINARIES=DIRECTORY
# packs the files with those names instead of compiling.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
GLIBC=2.28
MEBIBYTES_MAX=96
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
export CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_INCREMENTAL=false CARGO_PROFILE_RELEASE_STRIP=symbols
# Inside the checkout, Zig would report relative header paths, which RocksDB's build script cannot resolve.
TOOLS=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/package-tools
export PATH=$TOOLS/bin:$PATH
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

fail() {
    printf 'package: %s\n' "$*" >&2
    exit 1
}

install_tools() {
    [[ -n "${PROGRAM:-}" && ${#architectures[@]} == 1 || -n "${BINARIES:-}" || -x "$TOOLS/bin/cargo-zigbuild" ]] ||
        { scripts/install-deps.sh venv && python3 -m venv "$TOOLS" &&
            "$TOOLS/bin/pip" install --quiet ziglang==0.17.1 cargo-zigbuild==0.24.1; } ||
        fail "Zig cannot be installed; needed are Python 3 with venv, and PyPI"
    [[ -n "${COMPILE_ONLY:-}" || -x "$TOOLS/bin/nfpm" ]] ||
        GOBIN=$TOOLS/bin go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3 ||
        fail "nfpm cannot be installed; needed is Go 1.25 or later"
}

newest_glibc() {
    readelf --wide --version-info "$1" | grep -o 'GLIBC_[0-9][0-9.]*' | sort -Vu | tail -1
}

# Replaces PROGRAM with a stripped copy, because the original may be in dist/.
adopt_program() {
    local printed
    [[ -f "$PROGRAM" ]] || fail "$PROGRAM does not exist"
    [[ "${architectures[0]}" == "$own" ]] || fail "PROGRAM must be a binary for $own"
    printed=$("$(realpath "$PROGRAM")" --version)
    [[ "$printed" == "quorate $VERSION "* ]] || fail "$PROGRAM is '$printed', but this checkout has version $VERSION"
    strip -o "$WORK/quorate" "$PROGRAM"
    PROGRAM=$WORK/quorate
}

# Copies the files of BINARIES, because they may be in dist/, and a download may have dropped their permissions.
adopt_binaries() {
    local architecture printed
    [[ -z "${PROGRAM:-}${COMPILE_ONLY:-}" ]] || fail "BINARIES cannot be combined with PROGRAM or COMPILE_ONLY"
    [[ "${architectures[0]}" == "$own" ]] || fail "the first architecture must be $own, whose binary writes the manual"
    for architecture in "${architectures[@]}"; do
        install -m 755 "$BINARIES/quorate-linux-$architecture" "$WORK/" || fail "$BINARIES has no binary for $architecture"
    done
    printed=$("$WORK/quorate-linux-$own" --version)
    [[ "$printed" == "quorate $VERSION "* ]] || fail "$BINARIES has '$printed', but this checkout has version $VERSION"
}

# Sets the dependencies in nfpm.yaml. A binary that Zig did not link needs a newer C library and GCC's libraries.
export_dependencies() {
    local needed
    needed=$(readelf --dynamic "$1")
    GLIBC_NEEDED=$(newest_glibc "$1" | cut -d_ -f2)
    export GLIBC_NEEDED DEB_RUNTIME='' RPM_RUNTIME=''
    case $needed in
        *libstdc++*) DEB_RUNTIME=libstdc++6 RPM_RUNTIME=libstdc++ ;;
        *libgcc_s*) DEB_RUNTIME=libgcc-s1 RPM_RUNTIME=libgcc ;;
    esac
}

# Whether this Rust has its standard library for an architecture, or can get it.
has_library() {
    local target=$1-unknown-linux-gnu
    [[ -d "$(rustc --print sysroot)/lib/rustlib/$target/lib" ]] || rustup target add "$target" >/dev/null 2>&1
}

# With what cargo-zigbuild sets when it builds for this machine: else functions would have other names there.
training() {
    __CARGO_TEST_CHANNEL_OVERRIDE_DO_NOT_USE_THIS=nightly CARGO_UNSTABLE_TARGET_APPLIES_TO_HOST=true \
        CARGO_TARGET_APPLIES_TO_HOST=false CARGO_TARGET_DIR=$CARGO_TARGET_DIR/package scripts/training.sh
}

compile() {
    local target=$1-unknown-linux-gnu newest trained=()
    if [[ "$1" == aarch64 ]]; then
        # An allocator that was built for smaller pages than the machine has does not start; ARM has up to 64 KiB.
        export JEMALLOC_SYS_WITH_LG_PAGE=16
        # RocksDB asks the processor before it uses these.
        export CXXFLAGS_aarch64_unknown_linux_gnu=-march=armv8-a+crc+crypto
        # cargo-zigbuild rewrites -march flags, so the flags of .cargo/config.toml may not override each other.
        local -x RUST_REED_SOLOMON_ERASURE_ARCH=armv8-a CFLAGS_aarch64_unknown_linux_gnu=
    fi
    # Only a program for this machine can be run.
    [[ "$1" != "$own" ]] || trained=(--config "$(training)")
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC \
        cargo zigbuild --release --locked --bin quorate --target "$target.$GLIBC" "${trained[@]}"
    PROGRAM=$CARGO_TARGET_DIR/$target/release/quorate
    newest=$(newest_glibc "$PROGRAM")
    [[ "$(printf '%s\n' "$newest" "GLIBC_$GLIBC" | sort -V | tail -1)" == "GLIBC_$GLIBC" ]] ||
        fail "$PROGRAM asks for $newest, and systems of 2020 have GLIBC_$GLIBC"
    (($(stat -c %s "$PROGRAM") < MEBIBYTES_MAX << 20)) || fail "$PROGRAM has over $MEBIBYTES_MAX MiB"
    echo "package: $target: $(numfmt --to=iec "$(stat -c %s "$PROGRAM")"), asks for $newest at most"
}

# What is alike on all architectures, made by a program that runs here.
write_manual() {
    local share=$WORK/share
    mkdir -p "$share"/{man,bash,zsh,fish}
    "$1" manual "$share/man"
    gzip -9n "$share"/man/*
    "$1" completions bash >"$share/bash/quorate"
    "$1" completions zsh >"$share/zsh/_quorate"
    "$1" completions fish >"$share/fish/quorate.fish"
    # The secret is drawn when the package is installed.
    sed -e 's/^# secret_file = /secret_file = /' -e 's/^# required: secret = /# secret = /' \
        config/quorate.toml >"$share/quorate.toml"
    scripts/package/licences.py >"$share/copyright"
    cp config/quorate.service scripts/package/{*.sh,needrestart.conf} "$share"
}

pack() {
    local program=$1 format
    export ARCHITECTURE=$2
    echo "package: packing for $ARCHITECTURE"
    install -m 755 "$program" "$WORK/share/quorate"
    export_dependencies "$program"
    for format in deb rpm; do
        (cd "$WORK/share" &&
            nfpm package --config "$OLDPWD/scripts/package/nfpm.yaml" --packager "$format" --target "$OLDPWD/dist/")
    done
    scripts/package/image.py --program "$program" --licences "$WORK/share/copyright" --version "$VERSION" \
        --architecture "$ARCHITECTURE" --to "dist/quorate-image-$ARCHITECTURE.tar"
    scripts/package/image.py --program "$program" --licences "$WORK/share/copyright" --version "$VERSION" \
        --architecture "$ARCHITECTURE" --compat --to "dist/quorate-image-compat-$ARCHITECTURE.tar"
}

VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
export VERSION
own=$(uname -m)
architectures=("$@")
if ((${#architectures[@]} == 0)); then
    architectures=("$own")
    for other in x86_64 aarch64; do
        [[ "$other" != "$own" && -z "${PROGRAM:-}" ]] || continue
        if has_library "$other"; then
            architectures+=("$other")
        else
            echo "package: nothing for $other: this Rust has no standard library for it" >&2
        fi
    done
fi

[[ -z "${BINARIES:-}" ]] || adopt_binaries
[[ -z "${PROGRAM:-}" ]] || adopt_program
install_tools
rm -rf dist
mkdir dist
[[ -n "${COMPILE_ONLY:-}" ]] || scripts/package/sbom.py >dist/quorate.cdx.json
for architecture in "${architectures[@]}"; do
    if [[ -n "${BINARIES:-}" ]]; then
        PROGRAM=$WORK/quorate-linux-$architecture
    elif [[ -z "${PROGRAM:-}" || "$architecture" != "${architectures[0]}" ]]; then
        has_library "$architecture" || fail "this Rust has no standard library for $architecture"
        compile "$architecture"
    fi
    install -m 755 "$PROGRAM" "dist/quorate-linux-$architecture"
    [[ -z "${COMPILE_ONLY:-}" ]] || continue
    # The first one runs here.
    [[ -d "$WORK/share" ]] || write_manual "$PROGRAM"
    pack "$PROGRAM" "$architecture"
done
(cd dist && sha256sum -- * >SHA256SUMS && ls -sh)
