#!/bin/bash
# The `mc` command of the compat image. It is not MinIO's client. It implements, with curl, only the commands that health
# checks and entry points run inside a server's container, and it rejects every other command and flag.
set -euo pipefail

ALIASES=${MC_CONFIG_DIR:-/tmp/mc-$EUID}/aliases
EMPTY_SHA256=e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
curl=(curl --silent --show-error --max-time 10 --noproxy 'localhost,127.0.0.1')

fail() {
    printf 'mc: %s\n' "$*" >&2
    exit 1
}

unsupported() {
    fail "'$1' is not supported: this image provides only 'mc ready', 'mc alias set' and 'mc mb'." \
        "Run other commands in a container with MinIO's client."
}

check_alias_name() {
    [[ $1 =~ ^[a-zA-Z][a-zA-Z0-9_-]*$ ]] || fail "'$1' is not a valid alias"
}

# Sets `url` and `credential` to those of the alias $1.
load_alias() {
    check_alias_name "$1"
    credential=''
    if url=$(printenv "MC_HOST_$1"); then
        if [[ $url =~ ^(https?://)(.*)@(.*)$ ]]; then
            url=${BASH_REMATCH[1]}${BASH_REMATCH[3]} credential=${BASH_REMATCH[2]}
        fi
    elif [[ -f $ALIASES/$1 ]]; then
        { read -r url && read -r credential; } <"$ALIASES/$1"
    elif [[ $1 == local ]]; then
        url=http://localhost:9000
    else
        fail "the alias '$1' does not exist; create it with 'mc alias set'"
    fi
}

# Sends a signed request for the path $1 with further arguments of curl, and sets `error` to the error code, if any.
request() {
    local response region=${QUORATE_S3__REGION:-us-east-1}
    [[ -n $credential ]] || fail "the alias has no credential; set one with 'mc alias set'"
    error=''
    response=$("${curl[@]}" --fail-with-body --aws-sigv4 "aws:amz:$region:s3" --user "$credential" \
        --header "x-amz-content-sha256: $EMPTY_SHA256" "${@:2}" "${url%/}/$1" 2>&1) || error=$response
    [[ ! $error =~ \<Code\>([A-Za-z]+)\< ]] || error=${BASH_REMATCH[1]}
}

is_ready() {
    "${curl[@]}" --fail --output /dev/null "${url%/}/minio/health/cluster"
}

ready() {
    (($# == 1)) || fail "usage: mc ready ALIAS"
    load_alias "${1%/}"
    until is_ready; do sleep 1; done
    echo "The cluster '$1' is ready"
}

set_alias() {
    (($# == 4)) || fail "usage: mc alias set ALIAS URL ACCESS_KEY SECRET_KEY"
    check_alias_name "$1"
    url=$2 credential=$3:$4
    # Scripts repeat this command to wait for the server, or run it once while the server is starting.
    for _ in {1..5}; do
        if is_ready 2>/dev/null; then break; fi
        sleep 1
    done
    request ''
    [[ -z $error || $error == AccessDenied ]] || fail "cannot use $url: $error"
    (umask 077 && mkdir -p "$ALIASES" && printf '%s\n' "$url" "$credential" >"$ALIASES/$1")
    echo "Saved the alias '$1'"
}

make_buckets() {
    local target bucket
    (($#)) || fail "usage: mc mb ALIAS/BUCKET..."
    for target in "$@"; do
        [[ $target =~ ^([^/]+)/([a-z0-9.-]+)/?$ ]] || fail "'$target' is not of the form ALIAS/BUCKET"
        bucket=${BASH_REMATCH[2]}
        load_alias "${BASH_REMATCH[1]}"
        request "$bucket" --request PUT
        [[ -z $error || $error == BucketAlreadyOwnedByYou ]] || fail "cannot create the bucket '$target': $error"
        echo "The bucket '$target' exists"
    done
}

words=()
while (($#)); do
    case $1 in
        --insecure) curl+=(--insecure) ;;
        --quiet | -q | --no-color | --cluster-read | --ignore-existing | -p | --api=[Ss]3v4) ;;
        --api)
            [[ ${2:-} == [Ss]3v4 ]] || unsupported "--api ${2:-}"
            shift
            ;;
        -*) unsupported "$1" ;;
        *) words+=("$1") ;;
    esac
    shift
done
case "${words[*]} " in
    'ready '*) ready "${words[@]:1}" ;;
    'alias set '*) set_alias "${words[@]:2}" ;;
    'config host add '*) set_alias "${words[@]:3}" ;;
    'mb '*) make_buckets "${words[@]:1}" ;;
    *) unsupported "${words[0]:-}" ;;
esac
