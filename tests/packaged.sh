#!/usr/bin/env bash
# Installs the .deb and the .rpm of `make package`, stores an object as the service's user, and checks that the object
# survives a removal and a new installation of the package. It needs root on Debian or Ubuntu.
#
#     tests/packaged.sh [DIRECTORY]      # the default is dist/
#
# Each package gets its own network, and a temporary overlay of the root file system that hides the checkout.
set -euo pipefail

fail() {
    echo "packaged: $*" >&2
    exit 1
}

install_deb() { dpkg --install /run/dist/quorate_*_"$(dpkg --print-architecture)".deb; }
remove_deb() { dpkg --remove quorate; }
# Debian's RPM database does not know the installed C library.
install_rpm() { rpm --install --nodeps /run/dist/quorate-*."$(uname -m)".rpm; }
remove_rpm() { rpm --erase quorate; }

eventually() {
    for _ in {1..300}; do
        "$@" >/dev/null 2>&1 && return
        sleep 0.2
    done
    "$@" || fail "'$*' still fails after a minute: $(cat /run/log)"
}

start_service() {
    local command
    read -ra command < <(sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/quorate.service)
    QUORATE_NODE__DRAIN_TIME=0s QUORATE_PEER__LISTEN=127.0.0.1:9002 \
        setpriv --reuid quorate --regid quorate --init-groups "${command[@]}" >>/run/log 2>&1 &
    service=$!
}

stop_service() {
    kill "$service"
    wait "$service" || fail "the service failed: $(cat /run/log)"
}

s3() {
    curl --silent --show-error --fail --user packaged:packaged-secret --aws-sigv4 aws:amz:us-east-1:s3 \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "http://127.0.0.1:9000/$1" "${@:2}"
}

check_package() {
    "install_$1"
    cmp /usr/bin/quorate "/run/dist/quorate-linux-$(uname -m)"
    [[ $(stat -c '%a %G' /etc/quorate/secret) == '640 quorate' ]] || fail "the secret has the wrong permissions"
    start_service
    eventually quorate cluster init --expect 1
    eventually quorate health
    quorate key create test --access-key-id packaged --secret-access-key packaged-secret >/dev/null
    head -c 3000000 /dev/urandom >/run/object
    s3 first --request PUT
    s3 first/object --upload-file /run/object
    stop_service

    "remove_$1"
    [[ ! -e /usr/bin/quorate ]] || fail "the removal left the binary"
    "install_$1"
    start_service
    eventually quorate health
    s3 first/object | cmp - /run/object
    stop_service
    echo "packaged: the .$1 of $(quorate --version) stored an object and kept it"
}

# Runs in new namespaces, so its mounts and processes end with it.
enter_overlay() {
    local format=$1 dist=$2 work=$3 checkout=$4 root=$3/root
    ip link set lo up
    mount -t tmpfs tmpfs "$work"
    mkdir "$work"/{upper,work,root}
    mount -t overlay overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" "$root"
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    # An empty /run also keeps the package's scripts away from this machine's systemd.
    for hidden in /run /etc/quorate /var/lib/quorate "$checkout"; do
        [[ ! -d $root$hidden ]] || mount -t tmpfs tmpfs "$root$hidden"
    done
    mkdir "$root/run/dist"
    mount --bind -o ro "$dist" "$root/run/dist"
    env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/run \
        chroot "$root" bash -euo pipefail -c "$(declare -f); check_package $format"
}

((EUID == 0)) || fail "run this test as root"
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
dist=$(realpath "${1:-$checkout/dist}")
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
for tool in iproute2 rpm; do "$checkout/tests/e2e/install.sh" "$tool"; done
work=$(mktemp -d)
trap 'rmdir "$work"' EXIT
for format in deb rpm; do
    unshare --mount --net --pid --kill-child \
        bash -euo pipefail -c "$(declare -f); enter_overlay \"\$@\"" - "$format" "$dist" "$work" "$checkout"
done
