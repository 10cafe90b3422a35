#!/usr/bin/env bash
# Two local clusters under .local-sites/, joined as the sites east and west. The Makefile calls this script.
#
# scripts/local-cluster.sh manages each cluster. The ports of east start at 9600, and those of west at 9700.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
SITES=$PWD/.local-sites
BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/quorate}
declare -A FIRST_PORT=([east]=9600 [west]=9700)

fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

# Runs a command of local-cluster.sh for the site $1.
cluster() {
    CLUSTER_FOLDER=$SITES/$1 CLUSTER_FIRST_PORT=${FIRST_PORT[$1]} scripts/local-cluster.sh "${@:2}"
}

# Runs quorate against the site $1.
at_site() {
    QUORATE_ADMIN_URL=http://127.0.0.1:$((FIRST_PORT[$1] + 1)) QUORATE_ADMIN_TOKEN=$(<"$SITES/$1/admin-token") \
        "$BIN" "${@:2}"
}

# Prints the numbers of the nodes of the site $1.
nodes_of() {
    local path
    for path in "$SITES/$1"/node-*/quorate.toml; do
        [[ ! -e "$path" ]] || basename "$(dirname "$path")" | cut -d- -f2
    done
}

join() {
    local i arguments=()
    for i in $(nodes_of west); do arguments+=("http://127.0.0.1:$((FIRST_PORT[west] + 10 * (i - 1)))"); done
    for i in $(nodes_of east); do arguments+=(--local-url "http://127.0.0.1:$((FIRST_PORT[east] + 10 * (i - 1)))"); done
    QUORATE_SITE_ADMIN_TOKEN=$(<"$SITES/west/admin-token") at_site east site add west "${arguments[@]}" \
        --local-name east --site-admin-url "http://127.0.0.1:$((FIRST_PORT[west] + 1))" >/dev/null
    touch "$SITES/joined"
}

start() {
    local site
    [[ "${1:-1}" =~ ^([1-9]|10)$ ]] || fail "NODES must be 1 to 10 for each site"
    for site in east west; do cluster "$site" start "$@" >/dev/null; done
    [[ -e "$SITES/joined" ]] || join
    at_site east site list
    for site in east west; do
        printf '\nSite %s: S3 at http://127.0.0.1:%s, console at http://127.0.0.1:%s/console/\n' \
            "$site" "${FIRST_PORT[$site]}" "$((FIRST_PORT[$site] + 1))"
        printf '  source .local-sites/%s/cluster.env\n' "$site"
    done
    printf '\nNext: make site-kill SITE=east, make site-start SITE=east, make sites-stop, make sites-clean\n'
}

# Checks the site $1 for the make target $2.
require_site() {
    [[ "$1" =~ ^(east|west)$ ]] || fail "specify the site with SITE, for example: make $2 SITE=east"
    [[ -e "$SITES/joined" ]] || fail "no local sites exist; run make sites"
}

start_site() {
    require_site "${1:-}" site-start
    cluster "$1" start >/dev/null
    at_site "$1" site list
}

kill_site() {
    local i
    require_site "${1:-}" site-kill
    for i in $(nodes_of "$1"); do cluster "$1" node-kill "$i"; done
}

command=${1:-}
shift || true
case "$command" in
start) start "$@" ;;
start-site) start_site "$@" ;;
kill) kill_site "$@" ;;
stop) cluster east stop && cluster west stop ;;
clean) cluster east clean && cluster west clean && rm -rf "$SITES" ;;
*) fail "usage: $0 start [N] | start-site SITE | kill SITE | stop | clean" ;;
esac
