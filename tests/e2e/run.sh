#!/usr/bin/env bash
# Runs the tests of real clients against real nodes. Installs what is missing: rclone and s3cmd
# from Debian's packages; boto3, minio-py, the AWS CLI, s5cmd and pytest into a folder of their own; AWS's
# SDKs for JavaScript, Go and Java where node, Go and Maven are there, else their tests are skipped.
# What only some files need is installed if they are to run: MinIO's client, nginx, Caddy, HAProxy,
# Vault, restic, s3fs, libraries for tables, and for the console Chromium, Playwright and axe.
#
#   QUORATE_BIN=target/release/quorate tests/e2e/run.sh [pytest's arguments]      # -n 3: in three processes
#   E2E_HEAVY=1 tests/e2e/run.sh -m heavy      # the 5 GiB object
set -euo pipefail

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ROOT=$(cd "$HERE/../.." && pwd)
VENV=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-venv
# Versions are bounded so that a new major release of a client does not break a checkout.
PACKAGES=('boto3>=1.43.11,<2' 'awscli>=1.42,<2' 'awscrt>=0.32,<1' 'pytest>=8,<10' 'pytest-xdist>=3.6,<4'
    'openapi-spec-validator>=0.7,<1' 'minio>=7.2.16,<8' 'obstore>=0.12,<0.13'
    's5cmd>=0.3.3,<0.4')
TABLES=('deltalake>=1.6,<2' 'pyiceberg[pyarrow,sql-sqlite]>=0.12,<0.13' 'pylance>=14,<15'
    'opendal>=0.47,<0.48' 's3fs>=2026.9' 'duckdb==1.5.5' 'duckdb-extension-httpfs==1.5.5')
export E2E_TABLES=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-tables
export E2E_SDKS=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/e2e-sdks
JAVASCRIPT=(@aws-sdk/client-s3@3 @aws-sdk/lib-storage@3 @aws-sdk/s3-request-presigner@3
    @aws-sdk/s3-presigned-post@3)
GO=(config@v1 feature/s3/manager@v1 service/s3@v1)
PLAYWRIGHT='playwright>=1.50,<2'
MINIO_CLIENT=github.com/minio/mc@v0.0.0-20250313080218-cf909e1063a9
QUORATE_BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}

fail() { printf 'e2e: %s\n' "$*" >&2; exit 1; }

[[ -x "$QUORATE_BIN" ]] || fail "there is no $QUORATE_BIN: make build, or set QUORATE_BIN"
QUORATE_BIN=$(cd "$(dirname "$QUORATE_BIN")" && pwd)/$(basename "$QUORATE_BIN")
export QUORATE_BIN

# Whether one of these files is to run: it is named, or none is.
wanted() {
    local argument file named=''
    for argument in "${ARGUMENTS[@]}"; do
        [[ $argument == *test_*.py* ]] || continue
        named=yes
        for file in "$@"; do [[ $argument == *"$file"* ]] && return 0; done
    done
    [[ -z $named ]]
}

install_packages() {
    local as_root=()
    command -v apt-get >/dev/null || fail "missing: $*. Install them by your system's means."
    if ((EUID != 0)); then
        command -v sudo >/dev/null ||
            fail "missing: $*. Type as root: apt-get update && apt-get install -y $*"
        as_root=(sudo)
    fi
    echo "e2e: installing $*"
    "${as_root[@]}" apt-get update -qq || true
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq \
        --no-install-recommends "$@" >/dev/null ||
        fail "apt-get cannot install $*; its message stands above"
}

install_debian() {
    local missing=()
    command -v python3 >/dev/null || missing+=(python3)
    python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3-venv)
    command -v rclone >/dev/null || missing+=(rclone)
    command -v s3cmd >/dev/null || missing+=(s3cmd)
    if ((${#missing[@]})); then install_packages "${missing[@]}"; fi
}

install_backups() {
    command -v restic >/dev/null && command -v s3fs >/dev/null && return 0
    # In a shell of its own, so that a failure ends that one.
    (install_packages restic s3fs) || echo "e2e: the tests of restic and s3fs are skipped"
}

install_python() {
    local stamp=$VENV/installed
    if [[ -x "$VENV/bin/pytest" && "$(cat "$stamp" 2>/dev/null)" == "${PACKAGES[*]}" ]]; then
        return 0
    fi
    echo "e2e: installing ${PACKAGES[*]} into $VENV"
    mkdir -p "$(dirname "$VENV")"
    python3 -m venv "$VENV" || fail "python3 -m venv $VENV failed"
    "$VENV/bin/pip" install --quiet --disable-pip-version-check "${PACKAGES[@]}" ||
        fail "pip cannot install ${PACKAGES[*]}; its message stands above"
    printf '%s' "${PACKAGES[*]}" >"$stamp"
}

install_javascript() {
    [[ -d "$E2E_SDKS/node_modules/@aws-sdk/s3-presigned-post" ]] && return 0
    command -v npm >/dev/null || return 0
    echo "e2e: installing ${JAVASCRIPT[*]} into $E2E_SDKS"
    npm install --prefix "$E2E_SDKS" --silent --no-audit --no-fund "${JAVASCRIPT[@]}" ||
        echo "e2e: npm cannot install them; their test is skipped"
}

install_go() {
    local program=$HERE/clients/go/main.go build=$E2E_SDKS/go
    cmp -s "$program" "$build/main.go" && [[ -x "$E2E_SDKS/go-client" ]] && return 0
    command -v go >/dev/null || return 0
    echo "e2e: building a client with AWS's Go SDK in $build"
    rm -rf "$build" "$E2E_SDKS/go-client" && mkdir -p "$build" && cp "$program" "$build"
    (cd "$build" && go mod init client && go get "${GO[@]/#/github.com/aws/aws-sdk-go-v2/}" &&
        go build -o "$E2E_SDKS/go-client" .) >"$build/log" 2>&1 ||
        echo "e2e: Go cannot build it (see $build/log); its test is skipped"
}

install_java() {
    local source=$HERE/clients/java build=$E2E_SDKS/java
    diff -qr "$source/src" "$build/src" >/dev/null 2>&1 && cmp -s "$source/pom.xml" "$build/pom.xml" &&
        [[ -f "$build/target/client.jar" ]] && return 0
    command -v mvn >/dev/null || return 0
    echo "e2e: building a client with AWS's Java SDK in $build"
    rm -rf "$build" && mkdir -p "$build" && cp -r "$source/." "$build"
    (cd "$build" && mvn -q -B package) >"$build/log" 2>&1 ||
        echo "e2e: Maven cannot build it (see $build/log); its test is skipped"
}

# From conda-forge if micromamba is there, else from its makers' source, which takes Go some minutes.
install_minio_client() {
    local folder=$E2E_SDKS/minio-client
    [[ -x "$folder/bin/mc" ]] && return 0
    command -v micromamba >/dev/null || command -v go >/dev/null || return 0
    echo "e2e: installing MinIO's client into $folder"
    mkdir -p "$folder"
    { command -v micromamba && micromamba create -y -p "$folder" -c conda-forge minio-client=2025; } \
        >"$folder.log" 2>&1 || GOBIN=$folder/bin go install "$MINIO_CLIENT" >>"$folder.log" 2>&1 ||
        echo "e2e: it cannot be installed (see $folder.log); its tests are skipped"
}

install_minio_server() {
    local folder=$E2E_SDKS/minio-server
    [[ -x "$folder/bin/minio" ]] && return 0
    echo "e2e: installing MinIO's server into $folder"
    mkdir -p "$E2E_SDKS"
    "$ROOT/scripts/conda-install.sh" "$folder" minio-server=2025 >"$folder.log" 2>&1 ||
        echo "e2e: MinIO's server cannot be installed (see $folder.log); its test is skipped"
}

install_vault() {
    local folder=$E2E_SDKS/vault
    [[ -x "$folder/bin/vault" ]] && return 0
    command -v vault >/dev/null && return 0
    echo "e2e: installing Vault into $folder"
    mkdir -p "$E2E_SDKS"
    "$ROOT/scripts/conda-install.sh" "$folder" vault=2 >"$folder.log" 2>&1 ||
        echo "e2e: Vault cannot be installed (see $folder.log); its tests are skipped"
}

# Debian's packages of the proxies are unpacked and not installed, so that nothing is started.
install_proxies() {
    local folder=$E2E_SDKS/proxies package
    [[ -d "$folder/usr" ]] && return 0
    command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 0
    echo "e2e: unpacking caddy, haproxy and nginx into $folder"
    mkdir -p "$folder/partial"
    { apt-get install -y --download-only --no-install-recommends -o Debug::NoLocking=1 \
        -o Dir::Cache::archives="$folder" caddy haproxy nginx &&
        for package in "$folder"/*.deb; do dpkg-deb -x "$package" "$folder"; done; } \
        >"$folder/log" 2>&1 || echo "e2e: they cannot be had (see $folder/log); their tests are skipped"
}

# They want other versions of what the tests themselves stand on, so they are apart from them.
install_tables() {
    local stamp=$E2E_TABLES/installed
    [[ "$(cat "$stamp" 2>/dev/null)" == "${TABLES[*]}" ]] && return 0
    echo "e2e: installing ${TABLES[*]} into $E2E_TABLES (1 GB)"
    python3 -m venv "$E2E_TABLES" &&
        "$E2E_TABLES/bin/pip" install --quiet --disable-pip-version-check "${TABLES[@]}" ||
        { echo "e2e: pip cannot install them; their tests are skipped"; return 0; }
    printf '%s' "${TABLES[*]}" >"$stamp"
}

# Playwright drives Debian's Chromium, and fetches no browser of its own.
install_browser() {
    [[ -n ${E2E_CHROMIUM:-} ]] || command -v chromium >/dev/null || install_packages chromium
    if [[ ! -x "$VENV/bin/playwright" ]]; then
        echo "e2e: installing $PLAYWRIGHT into $VENV"
        "$VENV/bin/pip" install --quiet --disable-pip-version-check "$PLAYWRIGHT" ||
            fail "pip cannot install $PLAYWRIGHT; its message stands above"
    fi
    [[ -d "$E2E_SDKS/axe/node_modules/axe-core" ]] && return 0
    command -v npm >/dev/null || return 0
    npm install --prefix "$E2E_SDKS/axe" --silent --no-audit --no-fund axe-core@4 ||
        echo "e2e: npm cannot install axe; its test is skipped"
}

install_opentofu() {
    local folder=$E2E_SDKS/opentofu
    [[ -x "$folder/bin/tofu" ]] && return 0
    echo "e2e: installing OpenTofu and the AWS provider into $folder"
    mkdir -p "$E2E_SDKS"
    "$ROOT/scripts/conda-install.sh" "$folder" opentofu=1 terraform-provider-aws=6 >"$folder.log" 2>&1 ||
        echo "e2e: OpenTofu cannot be installed (see $folder.log); its test is skipped"
}

install_helm() {
    [[ -x "$E2E_SDKS/helm/bin/helm" ]] && return 0
    echo "e2e: installing helm into $E2E_SDKS/helm"
    "$ROOT/scripts/conda-install.sh" "$E2E_SDKS/helm" kubernetes-helm=4.2.0 || fail "cannot install helm from conda-forge"
}

install_kubernetes() {
    local folder=$E2E_SDKS/kubernetes
    [[ -x "$folder/bin/kube-apiserver" ]] && return 0
    echo "e2e: installing the Kubernetes API server and etcd into $folder"
    mkdir -p "$E2E_SDKS"
    "$ROOT/scripts/conda-install.sh" "$folder" kubernetes-server=1.34 etcd >"$folder.log" 2>&1 ||
        echo "e2e: they cannot be installed (see $folder.log); their tests are skipped"
}

install_keycloak() {
    local folder=$E2E_SDKS/keycloak version=26.7.3
    [[ -d "$folder" ]] && return 0
    command -v mvn >/dev/null || return 0
    echo "e2e: installing Keycloak $version into $folder"
    mkdir -p "$folder.download"
    (cd "$folder.download" &&
        mvn -q -B dependency:copy "-Dartifact=org.keycloak:keycloak-quarkus-dist:$version:tar.gz" -DoutputDirectory=. &&
        tar -xzf ./*.tar.gz && mv "keycloak-$version" "$folder") >"$folder.log" 2>&1 ||
        echo "e2e: Keycloak cannot be installed (see $folder.log); its tests are skipped"
    rm -rf "$folder.download"
}

# Debian's package is only unpacked, because installing it would start a server.
install_openldap() {
    local folder=$E2E_SDKS/openldap package
    [[ -x "$folder/usr/sbin/slapd" ]] && return 0
    command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 0
    echo "e2e: unpacking slapd into $folder"
    mkdir -p "$folder/partial"
    { apt-get install -y --reinstall --download-only --no-install-recommends -o Debug::NoLocking=1 \
        -o Dir::Cache::archives="$folder" slapd &&
        for package in "$folder"/*.deb; do dpkg-deb -x "$package" "$folder"; done; } >"$folder.log" 2>&1 ||
        { rm -rf "$folder"; echo "e2e: slapd cannot be unpacked (see $folder.log); its tests are skipped"; }
}

# Debian's package is only unpacked, because installing it would start a server.
install_nats() {
    local folder=$E2E_SDKS/nats
    [[ -x "$folder/usr/sbin/nats-server" ]] && return 0
    command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 0
    echo "e2e: unpacking nats-server into $folder"
    mkdir -p "$folder"
    (cd "$folder" && apt-get download nats-server && dpkg-deb -x ./*.deb .) >"$folder.log" 2>&1 ||
        echo "e2e: NATS cannot be unpacked (see $folder.log); its tests are skipped"
}

install_rabbitmq() {
    local folder=$E2E_SDKS/rabbitmq
    [[ -d "$folder/lib/rabbitmq" ]] && return 0
    echo "e2e: installing RabbitMQ into $folder"
    mkdir -p "$E2E_SDKS"
    "$ROOT/scripts/conda-install.sh" "$folder" rabbitmq-server=4.2 >"$folder.log" 2>&1 ||
        echo "e2e: RabbitMQ cannot be installed (see $folder.log); its tests are skipped"
}

install_kafka() {
    local folder=$E2E_SDKS/kafka
    [[ -d "$folder" ]] && return 0
    command -v mvn >/dev/null || return 0
    echo "e2e: installing Kafka into $folder"
    { mvn -q -B -f "$HERE/clients/kafka/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$folder.download" &&
        mv "$folder.download" "$folder"; } >"$folder.log" 2>&1 ||
        echo "e2e: Kafka cannot be installed (see $folder.log); its tests are skipped"
}

install_brokers() {
    install_nats
    install_rabbitmq
    install_kafka
    "$VENV/bin/python" -c 'import kafka, pika' 2>/dev/null && return 0
    "$VENV/bin/pip" install --quiet --disable-pip-version-check 'kafka-python>=2.2,<3' 'pika>=1.3,<2' ||
        echo "e2e: pip cannot install the clients of Kafka and RabbitMQ; their tests are skipped"
}

ARGUMENTS=("$@")
install_debian
install_python
if wanted test_sdks.py test_balanced.py; then install_javascript; install_go; fi
if wanted test_backups.py; then install_backups; fi
if wanted test_console.py test_console_browser.py test_console_values.py test_console_sign_on.py test_keycloak.py; then install_browser; fi
if wanted test_audit_log.py test_mc.py test_image.py test_client_requests.py; then install_minio_client; fi
if wanted test_minio_admin.py test_minio_import.py test_watching.py; then install_minio_client; fi
if wanted test_minio_import.py && [[ $* != *"not lengthy"* ]]; then install_minio_server; fi
if wanted test_replication_minio.py && [[ $* != *"not lengthy"* ]]; then install_minio_server; fi
if wanted test_console_replication.py; then install_browser; fi
if wanted test_console_targets.py test_console_sites.py test_console_identities.py; then install_browser; fi
if wanted test_notifications.py; then install_minio_client; fi
if wanted test_brokers.py && [[ $* != *"not lengthy"* ]]; then install_brokers; fi
if wanted test_bucket_import.py && [[ $* != *"not lengthy"* ]]; then install_minio_server; fi
if wanted test_bucket_import.py; then install_browser; fi
if wanted test_cpu.py && ! command -v qemu-x86_64 >/dev/null; then install_packages qemu-user; fi
if wanted test_helm.py; then install_helm; fi
if wanted test_kubernetes_tokens.py; then install_kubernetes; fi
if wanted test_keycloak.py; then install_keycloak; fi
if wanted test_ldap.py; then install_openldap; fi
if wanted test_opentofu.py; then install_opentofu; fi
if wanted test_vault.py; then install_vault; fi
if wanted test_proxies.py; then install_proxies; fi
if wanted test_sdks.py test_balanced.py; then install_java; fi
if wanted test_tables.py test_vended_credentials.py test_libraries.py test_balanced.py; then install_tables; fi
# Folders of a caller's own Python must not shadow the ones that were installed here.
unset PYTHONPATH PYTHONHOME
export PATH="$VENV/bin:$PATH"
cd "$HERE"
exec "$VENV/bin/python" -m pytest "$@"
