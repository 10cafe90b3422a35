#!/bin/bash
# The `mc` command of the compat image. It is not MinIO's client. It implements, with curl, only the commands that health
# checks and entry points run inside a server's container, and it rejects every other command and flag.
set -euo pipefail
shopt -s dotglob globstar nullglob
# Keys are encoded byte by byte.
export LC_ALL=C

ALIASES=${MC_CONFIG_DIR:-/tmp/mc-$EUID}/aliases
curl=(curl --silent --show-error --globoff --path-as-is --connect-timeout 10 --speed-time 30 --noproxy 'localhost,127.0.0.1')
# The flags that were given, and the prefixes that anonymous callers may read and write, each with a final `*`.
declare -A flags=() readable=() writable=()

fail() {
    printf 'mc: %s\n' "$*" >&2
    exit 1
}

unsupported() {
    fail "'$1' is not supported: this image provides only the common forms of alias set, anonymous, cp, ls, mb, ping," \
        "ready, stat and version. Run other commands in a container with MinIO's client."
}

# Rejects all flags but the arguments.
allow_flags() {
    local flag
    for flag in "${!flags[@]}"; do [[ " $* " == *" $flag "* ]] || unsupported "$flag"; done
}

check_alias_name() {
    [[ $1 =~ ^[a-zA-Z][a-zA-Z0-9_-]*$ ]] || fail "'$1' is not a valid alias"
}

is_remote() {
    local name=${1%%/*}
    [[ $name =~ ^[a-zA-Z] ]] && [[ $name == local || -f $ALIASES/$name || -n $(printenv "MC_HOST_$name") ]]
}

# Sets `url`, `credential`, `bucket` and `key` from $1, which is ALIAS[/BUCKET[/KEY]].
load() {
    [[ $1 =~ ^([^/]*)/?([a-z0-9.-]*)(/(.*))?$ ]] || fail "'$1' is not of the form ALIAS/BUCKET/KEY"
    local name=${BASH_REMATCH[1]}
    target=$1 bucket=${BASH_REMATCH[2]} key=${BASH_REMATCH[4]} credential=''
    check_alias_name "$name"
    if url=$(printenv "MC_HOST_$name"); then
        if [[ $url =~ ^(https?://)(.*)@(.*)$ ]]; then
            url=${BASH_REMATCH[1]}${BASH_REMATCH[3]} credential=${BASH_REMATCH[2]}
        fi
    elif [[ -f $ALIASES/$name ]]; then
        { read -r url && read -r credential; } <"$ALIASES/$name"
    elif [[ $name == local ]]; then
        url=http://localhost:9000
    else
        fail "the alias '$name' does not exist; create it with 'mc alias set'"
    fi
}

load_bucket() {
    load "$1"
    [[ -n $bucket ]] || fail "'$1' names no bucket"
}

# Prints $1 in percent-encoding, except for the character $2.
encode() {
    local text=$1
    while [[ -n $text ]]; do
        if [[ $text == [a-zA-Z0-9._~"${2:-}"-]* ]]; then printf %s "${text::1}"; else printf %%%02X "'$text"; fi
        text=${text:1}
    done
}

# Sends a signed request for the path $1 with further arguments of curl, and sets `response` and `error`. This curl signs
# the query as it is written, so its parameters must be sorted and have an `=`.
request() {
    [[ -n $credential ]] || fail "the alias has no credential; set one with 'mc alias set'"
    error=''
    response=$("${curl[@]}" --fail-with-body --aws-sigv4 "aws:amz:${QUORATE_S3__REGION:-us-east-1}:s3" \
        --user "$credential" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "${url%/}/$1" 2>&1) ||
        error=${response:-the request failed}
    [[ ! $error =~ \<Code\>([A-Za-z]+)\< ]] || error=${BASH_REMATCH[1]}
}

# Fails to do $1 unless the last request succeeded or had the error $2.
check() {
    [[ -z $error || $error == "${2:-}" ]] || fail "cannot $1 '$target': $error"
}

content_md5() {
    echo "Content-MD5: $(md5sum | head -c 32 | tr a-f A-F | basenc --decode --base16 | base64)"
}

# Replaces the bucket's setting $1 with the document $2.
configure() {
    request "$bucket?$1=" --request PUT --data-raw "$2" --header 'Content-Type:' --header "$(printf %s "$2" | content_md5)"
    check "set the $1 of"
}

is_healthy() {
    "${curl[@]}" --max-time 10 --fail --output /dev/null "${url%/}/minio/health/$1"
}

ready() {
    (($# == 1)) || fail "usage: mc ready ALIAS"
    load "$1"
    until is_healthy cluster; do sleep 1; done
    echo "The cluster '$1' is ready"
}

# Unlike MinIO's client, it fails if the last attempt failed.
ping() {
    local total=${flags[--count]:-0} limit=${flags[--error-count]:-0} attempts=0 errors=0
    [[ $# == 1 && $total$limit =~ ^[0-9]+$ ]] || fail "usage: mc ping [--count NUMBER] [--exit] ALIAS"
    load "$1"
    while ((++attempts)); do
        if is_healthy live; then
            errors=0
            echo "$attempts: $url status=ok"
            [[ ! -v flags[--exit] ]] || break
        elif ((++errors == limit)); then
            break
        fi
        ((attempts != total)) || break
        sleep "${flags[--interval]:-1}"
    done
    ((errors == 0))
}

set_alias() {
    (($# == 4)) || fail "usage: mc alias set ALIAS URL ACCESS_KEY SECRET_KEY"
    check_alias_name "$1"
    target=$2 url=$2 credential=$3:$4
    # Scripts repeat this command to wait for the server, or run it once while the server is starting.
    for _ in {1..5}; do
        if is_healthy cluster 2>/dev/null; then break; fi
        sleep 1
    done
    request ''
    check use AccessDenied
    (umask 077 && mkdir -p "$ALIASES" && printf '%s\n' "$url" "$credential" >"$ALIASES/$1")
    echo "Saved the alias '$1'"
}

set_versioning() {
    load_bucket "${2:-}"
    [[ $# == 2 && -z $key ]] || fail "usage: mc version enable|suspend ALIAS/BUCKET"
    configure versioning "<VersioningConfiguration><Status>$1</Status></VersioningConfiguration>"
    echo "Versioning of '$target' is ${1,}"
}

make_buckets() {
    (($#)) || fail "usage: mc mb ALIAS/BUCKET..."
    for target in "$@"; do
        load_bucket "$target"
        [[ -z $key ]] || fail "'$target' is not of the form ALIAS/BUCKET"
        request "$bucket" --request PUT --header "x-amz-bucket-object-lock-enabled: ${flags[--with-lock]:-false}"
        check 'create the bucket' BucketAlreadyOwnedByYou
        if [[ -v flags[--with-lock] ]]; then
            request "$bucket?object-lock="
            check 'use object lock in the existing bucket'
        fi
        [[ ! -v flags[--with-versioning] ]] || set_versioning Enabled "$target"
        echo "The bucket '$target' exists"
    done
}

# Prints a line for each combination of action, resource and prefix in the policy $1, with the rest of its statement.
# The order of fields, and the grouping into statements, therefore do not matter.
grants() {
    local token field='' depth=0 action resource prefix actions=() resources=() prefixes=() rest=()
    while read -r token; do
        case $depth$field$token in
            *\{) ((++depth)) ;;
            2*\})
                depth=1 token=$(printf '%s\n' "${rest[@]}" | sort | tr -d '\n')
                for action in "${actions[@]:-}"; do for resource in "${resources[@]:-}"; do for prefix in "${prefixes[@]:-}"; do
                    echo "$action$resource$prefix $token"
                done; done; done
                actions=() resources=() prefixes=() rest=()
                ;;
            *\}) depth=$((depth - 1)) ;;
            1*) ;;
            *:) field=${token%\"*}\" && rest+=("$field") ;;
            2\"Action\"*) actions+=("$token") ;;
            2\"Resource\"*) resources+=("$token") ;;
            4\"s3:prefix\"*) prefixes+=("$token") ;;
            *) rest+=("$field$token") ;;
        esac
    done < <(grep -Eo '"[^"]*" *:?|[{}]' <<<"$1") | sort -u
}

# Prints a statement that allows everybody the actions $1 on the bucket with the suffix $2, if the listed prefix is $3.
statement() {
    printf ',{"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:%s"],' "${1// /\",\"s3:}"
    [[ -z ${3:-} ]] || printf '"Condition":{"StringEquals":{"s3:prefix":["%s"]}},' "$3"
    printf '"Resource":["arn:aws:s3:::%s"]}' "$bucket${2:-}"
}

# Prints the policy for `readable` and `writable`. Quorate applies it to signed requests too, which gives their callers
# only what they could do without a signature.
canned_policy() {
    local pattern statements
    ((${#readable[@]} + ${#writable[@]})) || return 0
    statements=$(
        statement GetBucketLocation
        for pattern in "${!readable[@]}"; do
            statement ListBucket '' "${pattern%\*}"
            statement GetObject "/$pattern"
        done
        ((${#writable[@]} == 0)) || statement ListBucketMultipartUploads
        for pattern in "${!writable[@]}"; do
            statement 'AbortMultipartUpload DeleteObject ListMultipartUploadParts PutObject' "/$pattern"
        done
    )
    echo "{\"Version\":\"2012-10-17\",\"Statement\":[${statements#,}]}"
}

set_anonymous() {
    local existing action resource
    [[ $# == 2 && $1 =~ ^(none|private|download|upload|public)$ ]] ||
        fail "usage: mc anonymous set private|download|upload|public ALIAS/BUCKET[/PREFIX]"
    load_bucket "$2"
    [[ $key != *[\"\\\$[:cntrl:]]* ]] || unsupported "a prefix with quotes, backslashes or dollar signs"
    request "$bucket?policy="
    check 'read the policy of' NoSuchBucketPolicy
    [[ -z $error ]] || response=''
    existing=$(grants "$response")
    while IFS=\" read -r _ action _ resource _; do
        [[ $action != s3:GetObject ]] || readable[${resource#*/}]=1
        [[ $action != s3:PutObject ]] || writable[${resource#*/}]=1
    done <<<"$existing"
    # The policy is rewritten only if that reproduces everything in it.
    [[ $response != *\\* && $existing == "$(grants "$(canned_policy)")" ]] ||
        fail "cannot change the custom policy of '$bucket'; edit it with MinIO's client or another S3 client"
    resource=$key\*
    unset 'readable[$resource]' 'writable[$resource]'
    [[ $1 != download && $1 != public ]] || readable[$resource]=1
    [[ $1 != upload && $1 != public ]] || writable[$resource]=1
    if ((${#readable[@]} + ${#writable[@]})); then
        configure policy "$(canned_policy)"
    else
        request "$bucket?policy=" --request DELETE
        check 'remove the policy of'
    fi
    echo "Applied the anonymous access '$1' to '$target'"
    for resource in "${!readable[@]}" "${!writable[@]}"; do
        [[ $1 != none && $1 != private ]] || echo "mc: '$bucket/$resource' remains open to anonymous callers" >&2
    done
}

# Returns whether `key` names a bucket or a folder.
is_folder() {
    [[ -n $key && $key != */ ]] || return 0
    request "$bucket?list-type=2&max-keys=1&prefix=$(encode "$key/")"
    check list
    [[ $response == *'<Key>'* ]]
}

# Prints an entry of a listing with the time $1, the size $2 and the encoded name $3, without the folder of `key`.
print_entry() {
    local name=${3//+/ } time=${1/T/ } folder=${key%"${key##*/}"}
    printf -v name %b "${name//%/\\x}"
    printf '[%s UTC] %6sB %s\n' "${time::19}" "$(numfmt --to=iec-i "$2" | sed -E 's/([0-9])i$/\1/')" "${name#"$folder"}"
}

list() {
    local token='' query=delimiter=%2F\& kind entry time
    (($# == 1)) || fail "usage: mc ls [--recursive] ALIAS[/BUCKET[/PREFIX]]"
    load "$1"
    [[ ! -v flags[--recursive] ]] || { load_bucket "$1" && query=''; }
    if [[ -n ${key##*/} ]] && is_folder; then key+=/; fi
    while :; do
        request "${bucket:+$bucket?$token${query}encoding-type=url&list-type=2&prefix=$(encode "$key")}"
        check list
        while IFS='>' read -r kind entry; do
            printf -v time '%(%FT%T)T' -1
            [[ ! $entry =~ \<(LastModified|CreationDate)\>([^<]*) ]] || time=${BASH_REMATCH[2]}
            case $kind in
                \<Bucket) [[ $entry =~ \<Name\>([^<]*) ]] && print_entry "$time" 0 "${BASH_REMATCH[1]}/" ;;
                \<CommonPrefixes) [[ $entry =~ \<Prefix\>([^<]*) ]] && print_entry "$time" 0 "${BASH_REMATCH[1]}" ;;
                \<Contents) [[ $entry =~ \<Key\>([^<]*).*\<Size\>([0-9]+) ]] && print_entry "$time" "${BASH_REMATCH[2]}" "${BASH_REMATCH[1]}" ;;
            esac
        done < <(sed -E 's/<(Bucket|CommonPrefixes|Contents)>/\n&/g' <<<"$response")
        [[ $response =~ \<NextContinuationToken\>([^<]+) ]] || return 0
        token="continuation-token=$(encode "${BASH_REMATCH[1]}")&"
    done
}

describe() {
    (($# == 1)) || fail "usage: mc stat ALIAS/BUCKET[/KEY]"
    load_bucket "$1"
    request "$bucket${key:+/}$(encode "$key" /)" --head
    if [[ -n $error && -n ${key%/} ]]; then
        key=${key%/}
        is_folder || fail "'$target' does not exist"
    fi
    check find
    echo "Name: $target"
    grep -Ei '^(content-length|content-type|etag|last-modified):' <<<"$response" | tr -d '\r' || true
}

content_type() {
    local extension=${1##*.}
    case ${extension,,} in
        css | csv | html) echo "text/${extension,,}" ;;
        avif | bmp | gif | jpeg | png | tiff | webp) echo "image/${extension,,}" ;;
        json | pdf | wasm | xml | zip) echo "application/${extension,,}" ;;
        mp4 | webm) echo "video/${extension,,}" ;;
        otf | ttf | woff | woff2) echo "font/${extension,,}" ;;
        txt | log) echo text/plain ;;
        htm) echo text/html ;;
        md) echo text/markdown ;;
        yaml | yml) echo text/yaml ;;
        js | mjs) echo text/javascript ;;
        gz) echo application/gzip ;;
        jpg) echo image/jpeg ;;
        svg) echo image/svg+xml ;;
        ico) echo image/x-icon ;;
        mp3) echo audio/mpeg ;;
        *) echo application/octet-stream ;;
    esac
}

# Uploads the file $1 to the key $2.
upload() {
    [[ -f $1 && -r $1 ]] || fail "cannot read the file '$1'; a directory needs --recursive"
    request "$bucket/$(encode "$2" /)" --upload-file "$(realpath -- "$1")" --header "$(content_md5 <"$1")" \
        --header "Content-Type: $(content_type "$1")"
    check "upload '$1' to"
    echo "'$1' -> '$bucket/$2'"
}

download() {
    local to=$2
    load_bucket "$1"
    [[ -n ${key##*/} && ! -v flags[--recursive] ]] || unsupported 'downloading a folder'
    [[ ! -d $to && $to != */ ]] || to+=/${key##*/}
    request "$bucket/$(encode "$key" /)" --create-dirs --output "$to.part.$$"
    if [[ -z $error ]]; then mv -- "$to.part.$$" "$to"; else rm -f -- "$to.part.$$"; fi
    check download
    echo "'$1' -> '$to'"
}

copy() {
    local source file
    (($# > 1)) || fail "usage: mc cp [--recursive] SOURCE... TARGET"
    if (($# == 2)) && is_remote "$1" && ! is_remote "$2"; then
        download "$@"
        return
    fi
    load_bucket "${!#}"
    if [[ $# == 2 && ! -d $1 ]] && ! is_remote "$1" && ! is_folder; then
        upload "$1" "$key"
        return
    fi
    [[ -z ${key##*/} ]] || key+=/
    for source in "${@:1:$#-1}"; do
        if is_remote "$source"; then
            unsupported 'copying between buckets'
        elif [[ -d $source && -v flags[--recursive] ]]; then
            # The keys include the directory's name, unless a slash follows it.
            [[ ! /$source =~ /\.\.?$ ]] || source=$(realpath -- "$source")
            for file in "${source%/}"/**; do
                [[ -d $file ]] || upload "$file" "$key${file#"${source%"${source##*/}"}"}"
            done
        else
            upload "$source" "$key${source##*/}"
        fi
    done
}

words=()
while (($#)); do
    case $1 in
        --*=*) set -- "${1%%=*}" "${1#*=}" "${@:2}" && continue ;;
        --insecure) curl+=(--insecure) ;;
        --quiet | -q | --no-color | --cluster-read | --ignore-existing | -p) ;;
        --api) [[ ${2:-} == [Ss]3v4 ]] || unsupported "--api ${2:-}" && shift ;;
        --recursive | -r) flags[--recursive]=true ;;
        --with-lock | -l) flags[--with-lock]=true ;;
        --exit | -x) flags[--exit]=true ;;
        --with-versioning) flags[$1]=true ;;
        --count | -c) flags[--count]=${2:?needs a value} && shift ;;
        --error-count | -e) flags[--error-count]=${2:?needs a value} && shift ;;
        --interval | -i) flags[--interval]=${2:?needs a value} && shift ;;
        --region) [[ ${2:-} == "${QUORATE_S3__REGION:-us-east-1}" ]] || unsupported "--region ${2:-}" && shift ;;
        -*) unsupported "$1" ;;
        *) words+=("$1") ;;
    esac
    shift
done
set -- "${words[@]}"
case "$* " in
    'alias set '*) allow_flags && set_alias "${@:3}" ;;
    'config host add '*) allow_flags && set_alias "${@:4}" ;;
    'anonymous set '* | 'policy set '*) allow_flags && set_anonymous "${@:3}" ;;
    'policy '*) allow_flags && set_anonymous "${@:2}" ;;
    'cp '*) allow_flags --recursive && copy "${@:2}" ;;
    'ls '*) allow_flags --recursive && list "${@:2}" ;;
    'mb '*) allow_flags --with-lock --with-versioning && make_buckets "${@:2}" ;;
    'ping '*) allow_flags --count --error-count --exit --interval && ping "${@:2}" ;;
    'ready '*) allow_flags && ready "${@:2}" ;;
    'stat '*) allow_flags && describe "${@:2}" ;;
    'version enable '*) allow_flags && set_versioning Enabled "${@:3}" ;;
    'version suspend '*) allow_flags && set_versioning Suspended "${@:3}" ;;
    *) unsupported "${*:1:2}" ;;
esac
