#!/bin/bash
# The `minio` command of the compat image. It runs `quorate server`, which understands MinIO's flags and variables, and
# adds two conventions of MinIO's containers: the choice of the console's port, and directories as buckets.
set -euo pipefail
shopt -s nullglob

arguments=() command='' directory='' take_over=${QUORATE_TAKE_OVER:-}
s3=${MINIO_ADDRESS:-${QUORATE_S3__LISTEN:-}}
console=${MINIO_CONSOLE_ADDRESS:-}
unset MINIO_ADDRESS MINIO_CONSOLE_ADDRESS
while (($#)); do
    case $1 in
        --address=*) s3=${1#*=} ;;
        --console-address=*) console=${1#*=} ;;
        --address) s3=${2:?--address needs a value} && shift ;;
        --console-address) console=${2:?--console-address needs a value} && shift ;;
        --quiet | --anonymous | --json | --compat | --no-compat | --rebuild | --dev | -*=*) arguments+=("$1") ;;
        --free-old-files | --skip-unsupported) arguments+=("$1") ;;
        --take-over) arguments+=("$1") take_over=true ;;
        -*)
            arguments+=("${@:1:2}")
            (($# == 1)) || shift
            ;;
        *)
            arguments+=("$1")
            if [[ -z $command ]]; then command=$1; else directory=$1; fi
            ;;
    esac
    shift
done
[[ $command == server ]] || exec quorate "${arguments[@]}"

# Moves the listener in the variable $1, whose default port is $2, if the S3 API or the console was given that port.
avoid_conflict() {
    if [[ ${!1:-:$2} == ":$2" && ($s3 == *":$2" || $console == *":$2") ]]; then export "$1=:1$2"; fi
}
avoid_conflict QUORATE_ADMIN__LISTEN 9001
avoid_conflict QUORATE_PEER__LISTEN 9002
avoid_conflict QUORATE_KV__LISTEN 9004
[[ -z $s3 ]] || export QUORATE_S3__LISTEN=$s3
[[ -z $console ]] || export QUORATE_ADMIN__LISTEN=$console

# MinIO would serve HTTPS with this certificate. A takeover finds it, and any other start must reject it.
certificates=${HOME:-/root}/.minio/certs
if [[ -f $certificates/public.crt && -z ${QUORATE_S3__TLS_CERT:-} && ${take_over,,} =~ ^(0|n|no|f|false|off)?$ ]]; then
    [[ " ${arguments[*]}" =~ \ (--certs-dir|--config-dir|-S|-C) ]] || arguments+=(--certs-dir "$certificates")
fi

# The node rejects two different lists of buckets, so the names join the list that is already in use.
list=MINIO_DEFAULT_BUCKETS
[[ -z ${QUORATE_BUCKETS:-} ]] || list=QUORATE_BUCKETS
for path in "${MINIO_VOLUMES:-${directory:-${QUORATE_NODE__DATA_DIR:-/data}}}"/*/; do
    path=${path%/} name=${path##*/}
    # A takeover creates the buckets of MinIO's drive, and the server rejects a drive of RustFS.
    [[ ! -d ${path%/*}/.minio.sys && ! -d ${path%/*}/.rustfs.sys && ! -d ${path%/*}/.quorate ]] || continue
    [[ ! $name =~ ^(meta|segments|tls)$ && ${QUORATE_NODE__DISKS:-} != *"$path"* ]] || continue
    [[ $name =~ ^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$ ]] || continue
    export "$list=${!list:-} $name"
    files=("$path"/*)
    ((${#files[@]} == 0)) || echo "minio: the files in $path do not become objects; upload them with an S3 client" >&2
done
exec quorate "${arguments[@]}"
