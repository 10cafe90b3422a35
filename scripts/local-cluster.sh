#!/usr/bin/env bash
# A cluster of several nodes on this machine, under .local/. Called by the Makefile.
#
# Node i (from 1) has its ports at 10 (i - 1) above the first node's: S3 9000, admin 9001,
# peers 9002, S3 over TLS 9003, KV 9004. Its folder is .local/node-i/: quorate.toml, data/, log, pid.
# Processes are known by the pid that was recorded when they were started, and only if that pid
# still runs this program with this configuration. A node whose data/ was removed is refilled if it is
# started with QUORATE_REBUILD=1 in the environment, and else refuses to start. A node that is no member of the
# cluster, for it was not added yet or was removed, runs beside it.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
ROOT=$PWD
# scripts/local-sites.sh sets the folder and the ports of each of its clusters.
LOCAL=${CLUSTER_FOLDER:-$ROOT/.local} FIRST_PORT=${CLUSTER_FIRST_PORT:-9000}
# The cluster of scripts/training.sh has a folder and ports of its own.
[[ -z "${CLUSTER_TRAINS_IN:-}" ]] || LOCAL=$CLUSTER_TRAINS_IN/training-cluster FIRST_PORT=19000
BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}
NODES_MAX=50
# How long a node may take to come up, and a cluster to become healthy, in tenths of a second.
PATIENCE=600

say() { printf '%s\n' "$*"; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

port() { echo $((FIRST_PORT + 10 * ($1 - 1) + $2)); }
folder() { echo "$LOCAL/node-$1"; }

# The nodes that have a folder, in order.
known_nodes() {
    local path
    for path in "$LOCAL"/node-*/quorate.toml; do
        if [[ -e "$path" ]]; then
            basename "$(dirname "$path")" | cut -d- -f2
        fi
    done | sort -n
}

# Prints the pid of node $1 if it runs. A pid that another program got since is stale.
running() {
    local pid_file pid
    pid_file=$(folder "$1")/pid
    [[ -s "$pid_file" ]] || return 1
    pid=$(<"$pid_file")
    [[ "$pid" =~ ^[0-9]+$ && -r "/proc/$pid/cmdline" ]] || return 1
    tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" | grep -qxF "$(folder "$1")/quorate.toml" ||
        return 1
    # A zombie has no command line, but be sure.
    ! grep -q '^State:[[:space:]]*Z' "/proc/$pid/status" 2>/dev/null || return 1
    echo "$pid"
}

require_node() {
    [[ "${1:-}" =~ ^[1-9][0-9]*$ ]] || fail "specify the node with I, for example: make $2 I=2"
    [[ -e "$(folder "$1")/quorate.toml" ]] ||
        fail "node $1 does not exist; local nodes: $(known_nodes | tr '\n' ' ')(make cluster creates them)"
}

random_hex() { od -An -N"$1" -tx1 /dev/urandom | tr -d ' \n'; }

# Not through a proxy, whatever the environment says: that one has another 127.0.0.1.
healthy() {
    curl --noproxy '*' -fsS -m 2 -o /dev/null "http://127.0.0.1:$(port "$1" 1)/health/$2" 2>/dev/null
}

# Writes the configuration of node $1 of $2, in the zone of node $3 if that is given. MORE_CONFIG is added to it,
# MORE_CLUSTER_CONFIG to its section [cluster], and MORE_PEER_CONFIG to its section [peer].
configure() {
    local i=$1 n=$2 dir peers="" j zones=(a b c) zone
    zone="zone = \"zone-${zones[$(((i - 1) % 3))]}\""
    [[ -z "${3:-}" ]] || zone=$(grep '^zone = ' "$(folder "$3")/quorate.toml")
    dir=$(folder "$i")
    mkdir -p "$dir/data"
    for ((j = 1; j <= n; j++)); do
        ((j == i)) || peers+="\"127.0.0.1:$(port "$j" 2)\", "
    done
    (umask 077 && cat >"$dir/quorate.toml") <<TOML
# Node $i of a local cluster; written by scripts/local-cluster.sh. Every key: config/quorate.toml
[node]
name = "n$i"
$zone
capacity = "10GiB"
data_dir = "$dir/data"

[cluster]
secret_file = "$LOCAL/secret"
peers = [${peers%, }]
${MORE_CLUSTER_CONFIG:-}

[peer]
listen = "127.0.0.1:$(port "$i" 2)"
advertise = "127.0.0.1:$(port "$i" 2)"
${MORE_PEER_CONFIG:-}

[s3]
listen = "127.0.0.1:$(port "$i" 0)"
tls_listen = "127.0.0.1:$(port "$i" 3)"

[kv]
listen = "127.0.0.1:$(port "$i" 4)"

[admin]
listen = "127.0.0.1:$(port "$i" 1)"
token_file = "$LOCAL/admin-token"
${MORE_CONFIG:-}
TOML
}

start_node() {
    local i=$1 dir pid count kib
    dir=$(folder "$i")
    if pid=$(running "$i"); then
        say "node $i is already running (pid $pid)"
        return 0
    fi
    rm -f "$dir/pid"
    # A session of its own, so that a Ctrl-C in this terminal does not reach it; the
    # environment's QUORATE_SECTION__KEY would override all nodes alike, so it is left out.
    local clean=() name
    while IFS= read -r name; do clean+=(-u "$name"); done \
        < <(compgen -e | grep '^QUORATE_.*__' || true)
    if [[ -s "$LOCAL/root-key-id" ]]; then
        while IFS= read -r name; do clean+=(-u "$name"); done \
            < <(compgen -e | grep -E '^(QUORATE_ROOT_|MINIO_(ROOT_|ACCESS_KEY|SECRET_KEY))' || true)
        clean+=("QUORATE_ROOT_ACCESS_KEY_ID_FILE=$LOCAL/root-key-id")
        clean+=("QUORATE_ROOT_SECRET_ACCESS_KEY_FILE=$LOCAL/root-secret")
    fi
    # The default budget is a quarter of the memory, so more than three nodes divide three quarters.
    count=$(known_nodes | wc -l)
    if ((count > 3)) && ! grep -q '^memory *=' "$dir/quorate.toml"; then
        read -r _ kib _ </proc/meminfo
        kib=$((kib * 3 / 4 / count))
        clean+=("QUORATE_LIMITS__MEMORY=$((kib > 65536 ? kib / 1024 : 64))MiB")
    fi
    env "${clean[@]}" setsid --fork bash -c 'echo $$ >"$1"; exec "$2" server --config "$3"' \
        quorate-start "$dir/pid" "$BIN" "$dir/quorate.toml" >>"$dir/log" 2>&1 </dev/null
}

# Waits until node $1 answers; a node that ended shows the end of its log.
wait_live() {
    local i=$1 k
    for ((k = 0; k < PATIENCE; k++)); do
        # A starting node is already live, but serves its metrics only once all its ports are open.
        curl --noproxy '*' -fs -m 2 -o /dev/null "http://127.0.0.1:$(port "$i" 1)/metrics" && return 0
        if [[ -s "$(folder "$i")/pid" ]] && ! running "$i" >/dev/null; then
            tail -n 5 "$(folder "$i")/log" >&2
            fail "node $i exited; see $(folder "$i")/log"
        fi
        sleep 0.1
    done
    fail "node $i did not start; see $(folder "$i")/log"
}

# Whether node $1 is up and no member of the cluster.
is_beside() {
    curl --noproxy '*' -sS -m 2 "http://127.0.0.1:$(port "$1" 1)/health/ready" 2>/dev/null |
        grep -q 'member of the cluster'
}

wait_healthy() {
    local i=$1 what=$2 k
    for ((k = 0; k < PATIENCE; k++)); do
        healthy "$i" "$what" && return 0
        is_beside "$i" && return 0
        sleep 0.1
    done
    fail "node $i is not healthy ($what); run quorate status, or see $(folder "$i")/log"
}

# Ends node $1 with signal $2 and waits until it is gone.
end_node() {
    local i=$1 signal=$2 pid k
    if ! pid=$(running "$i"); then
        rm -f "$(folder "$i")/pid"
        say "node $i is not running"
        return 0
    fi
    kill "-$signal" "$pid" 2>/dev/null || true
    # A second signal skips the drain, because a local cluster has no load balancer.
    kill -INT "$pid" 2>/dev/null || true
    for ((k = 0; k < 400; k++)); do
        if ! running "$i" >/dev/null; then
            rm -f "$(folder "$i")/pid"
            say "node $i stopped (pid $pid, SIG$signal)"
            return 0
        fi
        sleep 0.1
    done
    fail "node $i (pid $pid) did not stop within 40 s; run make node-kill I=$i"
}

write_env() {
    local key_id=$1 secret=$2
    (umask 077 && cat >"$LOCAL/cluster.env") <<ENV
export AWS_ENDPOINT_URL=http://127.0.0.1:$(port 1 0)
export AWS_ACCESS_KEY_ID=$key_id
export AWS_SECRET_ACCESS_KEY=$secret
export AWS_DEFAULT_REGION=us-east-1
export QUORATE_KV_URL=http://127.0.0.1:$(port 1 4)
export QUORATE_ADMIN_URL=http://127.0.0.1:$(port 1 1)
export QUORATE_ADMIN_TOKEN=$(<"$LOCAL/admin-token")
ENV
}

# First start: the first layout and a credential.
found_cluster() {
    local n=$1 key_id secret
    export QUORATE_ADMIN_URL="http://127.0.0.1:$(port 1 1)"
    QUORATE_ADMIN_TOKEN=$(<"$LOCAL/admin-token")
    export QUORATE_ADMIN_TOKEN
    # A start that was broken off may have got this far: then this changes nothing.
    "$BIN" cluster init --expect "$n" >/dev/null
    wait_healthy 1 ready
    key_id=$(<"$LOCAL/root-key-id")
    secret=$(<"$LOCAL/root-secret")
    # The nodes have created the root credential, unless their release has none.
    [[ "$("$BIN" key list)" == *"$key_id"* ]] ||
        "$BIN" key create local --access-key-id "$key_id" --secret-access-key "$secret" >/dev/null
    write_env "$key_id" "$secret"
}

explain() {
    local i nodes
    nodes=$(known_nodes)
    say ""
    say "  node  S3                     S3 over TLS             KV                     admin                  log"
    for i in $nodes; do
        printf '  n%-4s http://127.0.0.1:%-5s https://127.0.0.1:%-5s http://127.0.0.1:%-5s http://127.0.0.1:%-5s %s\n' \
            "$i" "$(port "$i" 0)" "$(port "$i" 3)" "$(port "$i" 4)" "$(port "$i" 1)" \
            ".local/node-$i/log"
    done
    # shellcheck disable=SC1091
    source "$LOCAL/cluster.env"
    say ""
    say "Console: http://127.0.0.1:$(port 1 1)/console/ (sign in with the token in .local/admin-token)"
    say ""
    say "To use the cluster from this shell, run:"
    say "  source .local/cluster.env"
    say "or pass the credentials directly:"
    say "  AWS_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY" \
        "AWS_DEFAULT_REGION=$AWS_DEFAULT_REGION aws --endpoint-url $AWS_ENDPOINT_URL s3 mb s3://first"
    say ""
    say "Next: make cluster-status, make node-kill I=2, make node-new, make cluster-stop, make cluster-clean"
}

# One more node, which waits to be added. If a member is down, the new one is in its zone: it may replace it.
new_node() {
    with_env
    local i j members down=""
    members=$("$BIN" layout show 2>/dev/null || true)
    for j in $(known_nodes); do
        if ! running "$j" >/dev/null && grep -qw "n$j" <<<"$members"; then down=$j; fi
    done
    i=$(($(known_nodes | tail -n 1) + 1))
    ((i <= NODES_MAX)) || fail "a local cluster cannot have more than $NODES_MAX nodes"
    configure "$i" "$i" "$down"
    start_node "$i"
    wait_live "$i"
    wait_healthy "$i" ready
    say "node $i is running (S3 at http://127.0.0.1:$(port "$i" 0)) but is not a cluster member yet"
    say ""
    say "To add it, run:"
    say "  source .local/cluster.env"
    say "  ${BIN#"$ROOT"/} node add n$i"
    [[ -z "$down" ]] || say "or, to replace the node that is down:" "${BIN#"$ROOT"/} node replace n$down n$i"
}

start() {
    local there n i
    there=$(known_nodes | wc -l)
    n=${1:-$((there > 0 ? there : 3))}
    [[ "$n" =~ ^[1-9][0-9]*$ ]] && ((n <= NODES_MAX)) || fail "NODES must be 1 to $NODES_MAX"
    [[ -x "$BIN" ]] || fail "$BIN does not exist; run make build"
    command -v curl >/dev/null || fail "curl is required; run apt-get install curl"
    if ((there > 0 && there != n)); then
        fail "a local cluster of $there nodes already exists; run make cluster NODES=$there," \
            "or make cluster-clean first"
    fi
    mkdir -p "$LOCAL"
    for name in secret admin-token; do
        [[ -s "$LOCAL/$name" ]] || (umask 077 && random_hex 32 >"$LOCAL/$name")
    done
    if [[ ! -s "$LOCAL/cluster.env" && ! -s "$LOCAL/root-key-id" ]]; then
        (umask 077 && random_hex 20 >"$LOCAL/root-secret")
        echo "QK$(random_hex 9 | tr a-f A-F)" >"$LOCAL/root-key-id"
    fi
    local up=0
    for ((i = 1; i <= n; i++)); do
        if running "$i" >/dev/null; then up=$((up + 1)); fi
    done
    if ((up == n)) && [[ -s "$LOCAL/cluster.env" ]]; then
        say "all $n nodes are already running"
        explain
        return 0
    fi
    for ((i = 1; i <= n; i++)); do
        [[ -e "$(folder "$i")/quorate.toml" ]] || configure "$i" "$n"
    done
    for ((i = 1; i <= n; i++)); do
        start_node "$i"
    done
    for ((i = 1; i <= n; i++)); do wait_live "$i"; done
    [[ -s "$LOCAL/cluster.env" ]] || found_cluster "$n"
    for ((i = 1; i <= n; i++)); do wait_healthy "$i" ready; done
    wait_healthy 1 cluster
    say "all $n nodes are up, and the cluster is healthy"
    explain
}

stop() {
    local i
    [[ -n "$(known_nodes)" ]] || { say "no local cluster exists"; return 0; }
    for i in $(known_nodes); do end_node "$i" TERM; done
}

clean() {
    stop
    rm -rf "$LOCAL"
    say "removed ${LOCAL#"$ROOT"/}"
}

with_env() {
    [[ -s "$LOCAL/cluster.env" ]] || fail "no local cluster exists; run make cluster"
    # shellcheck disable=SC1091
    source "$LOCAL/cluster.env"
}

bench() {
    with_env
    local i pid pids=() endpoints=()
    unset AWS_ENDPOINT_URL
    for i in $(known_nodes); do
        is_beside "$i" && continue
        endpoints+=(--endpoint "http://127.0.0.1:$(port "$i" 0)")
        if pid=$(running "$i"); then pids+=(--pid "$pid"); fi
    done
    "$BIN" bench "$@" "${endpoints[@]}" "${pids[@]}"
}

command=${1:-}
shift || true
case "$command" in
start) start "$@" ;;
stop) stop ;;
clean) clean ;;
status) with_env && "$BIN" status ;;
node-new) new_node ;;
node-stop) require_node "${1:-}" node-stop && end_node "$1" TERM ;;
node-kill) require_node "${1:-}" node-kill && end_node "$1" KILL ;;
node-start)
    require_node "${1:-}" node-start
    start_node "$1"
    wait_live "$1"
    wait_healthy "$1" ready
    if is_beside "$1"; then state="up, and no member of the cluster"; else state=ready; fi
    say "node $1 is $state (pid $(running "$1"))"
    ;;
bench) bench "$@" ;;
*) fail "usage: $0 start [N] | stop | clean | status | node-new | node-stop I | node-kill I | node-start I | bench ..." ;;
esac
