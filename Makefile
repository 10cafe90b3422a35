# Entry point for building, testing and running Quorate. `make help` lists the targets.

SHELL := /bin/bash
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

CARGO ?= cargo
NODES ?=
SEEDS ?= 20
FOR ?= 30
WORKLOADS ?= register,cas-register,creators,counter,delete-recreate,lww,list,set,multipart,siblings,kv-register,versions,events
MIXES ?= p,d,s,m,x,c,r,o,cp,cdp,dpr,opr,dgp,scmdp,gray
SEED ?= 1
REPORTS ?= $(CARGO_TARGET_DIR)/partition-tests
E2E_ARGS ?=
SIMULATION_ARGS ?=
FEATURES ?=
TEST_ARGS ?=
PACKAGE ?=
MUTATIONS_ARGS ?=
ONLY ?=
BENCH_ARGS ?= mixed --bucket bench --duration 10s
KV_ARGS ?=
YCSB_ARGS ?=
REPORT_ARGS ?=
SERVER_ARGS ?=
OPERATIONS_ARGS ?=
SUSTAINED_ARGS ?=
METADATA_ARGS ?=
PLACEMENT_ARGS ?=
ARCHITECTURES ?=

# All development targets share one build configuration, so that nothing is compiled twice: a prebuilt RocksDB (unless
# ROCKSDB=compile) and low optimisation for the workspace crates. The release build has its own target directory.
export ROCKSDB ?=
QUICK := $(CARGO) --config config/quick.toml
BUILD := eval "$$(scripts/prebuilt-rocksdb.sh)" && $(QUICK)
LINT := export RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/scripts/lint/clippy.sh" && $(BUILD)
export CARGO_TARGET_DIR ?= $(CURDIR)/target
# Only src/main.rs reads this variable, so a new commit recompiles no library (see build.rs).
BUILT_FROM_COMMIT ?= $(shell git --git-dir=.git rev-parse --short=12 HEAD 2>/dev/null)
export BUILT_FROM_COMMIT := $(BUILT_FROM_COMMIT)
RELEASE := $(CARGO_TARGET_DIR)/ship
export QUORATE_BIN := $(CARGO_TARGET_DIR)/release/quorate
# quorate-features gives a single package the same dependency features as the workspace, so that nothing is rebuilt.
# The tests of `cli` include those of the root package, which builds the binary.
PACKAGES := $(if $(PACKAGE),--package quorate-features --package quorate-$(PACKAGE)$(if $(filter cli,$(PACKAGE)), --package quorate),--workspace)
CLUSTER := scripts/local-cluster.sh

.PHONY: help deps build programs release test test-all check fmt-check lint deny clippy doc doc-check code-size reference fix \
	cluster cluster-stop cluster-clean cluster-status node-new node-stop node-kill node-start \
	sites sites-stop sites-clean site-kill site-start \
	bench benchmarks benchmark-ageing benchmark-kept benchmark-outage benchmark-repair benchmark-scale benchmark-strain \
	benchmark-backup benchmark-cassandra benchmark-events benchmark-kv benchmark-large-node benchmark-metadata benchmark-operations benchmark-placement benchmark-report benchmark-sustained benchmark-tenants \
	benchmark-compression benchmark-server e2e soak upgrade-test install-test simulation simulation-fixed mutations fuzz fuzz-guided \
	fault-deps jepsen jepsen-slice package package-test image-test release-test advisories

help: ## List all targets
	@awk 'BEGIN { FS = ":.*## " } /^[a-z0-9-]+:.*## / { printf "  make %-26s %s\n", $$1, $$2 }' \
		$(MAKEFILE_LIST)

deps: ## Install the Debian packages that the build needs
	@scripts/install-deps.sh

# --workspace enables the same dependency features as the tests do, which avoids a second build of the dependencies.
build: deps ## Build the quorate binary for local use
	@$(BUILD) build --release --locked --workspace --bin quorate $(FEATURES)

programs: deps ## Build the quorate binary, the simulator and the fault injection tool
	@$(BUILD) build --release --locked --workspace --bins $(FEATURES)

release: deps ## Build the release binary with fat LTO, profile-guided optimisation (TRAINING=none skips it) and RocksDB from source
	host=$$(rustc --print host-tuple) && trained=$$(scripts/training.sh) && \
		ROCKSDB_COMPILE=1 $(CARGO) build --release --locked --target "$$host" --target-dir $(RELEASE) --config "$$trained" && \
		install -D "$(RELEASE)/$$host/release/quorate" $(RELEASE)/release/quorate
	@echo "$(RELEASE)/release/quorate"

test: deps ## Run all Rust tests, or a selection (PACKAGE=api TEST_ARGS="--lib s3::request::router")
	@$(BUILD) test --release --locked $(PACKAGES) $(FEATURES) $(TEST_ARGS)

test-all: ## Run every test that needs no release package: CI with all slow tests, all fault mixes and the installation (hours)
	$(MAKE) check simulation simulation-fixed mutations
	$(MAKE) test TEST_ARGS="--test simulation -- --ignored idle_server each_shape"
	$(MAKE) e2e E2E_ARGS="--suite all"
	$(MAKE) jepsen-slice jepsen install-test

check: fmt-check lint deny clippy doc test code-size ## Run the format check, all lints, the rustdoc check, all Rust tests and the size check

fmt-check: ## Check the formatting
	$(CARGO) fmt --all --check

lint: ## Lint the Python, shell and JavaScript files, and type-check those that are not tests
	@scripts/lint/run.sh

deny: ## Check the licences and duplicate versions of dependencies
	@scripts/deny.sh

advisories: ## Check the dependencies against the RustSec advisory database (needs the internet)
	@scripts/deny.sh advisories

clippy: deps ## Lint the Rust code
	@$(LINT) check --release --locked --workspace --all-targets

doc: deps ## Build the Rust documentation and fail on warnings
	@export RUSTDOCFLAGS="-D warnings" && $(LINT) doc --release --locked --workspace --exclude quorate-simulation --exclude quorate-jepsen \
		--no-deps --document-private-items

doc-check: ## Check the Rust documentation without rendering it
	@RUSTDOC="$(CURDIR)/scripts/lint/rustdoc.sh" $(MAKE) doc

code-size: deps ## Compare the machine code of each crate with its limit in config/code-size.toml
	@set -o pipefail && $(BUILD) build --release --locked --workspace --bin quorate $(FEATURES) --message-format json-render-diagnostics | \
		scripts/code_size.py config/code-size.toml

reference: deps ## Regenerate docs/reference/ and the OpenAPI documents from the code
	@export QUORATE_UPDATE_REFERENCE=1 && $(BUILD) test --release --locked --workspace $(FEATURES) --lib is_up_to_date

fix: ## Format the code
	$(CARGO) fmt --all

cluster: build ## Start a local cluster (NODES=3) and print its endpoints
	@$(CLUSTER) start $(NODES)

cluster-stop: ## Stop the local cluster and keep its data
	@$(CLUSTER) stop

cluster-clean: ## Stop the local cluster and delete its data
	@$(CLUSTER) clean

cluster-status: ## Show the local cluster's health and nodes
	@$(CLUSTER) status || true

node-new: build ## Start a new local node that is ready to be added to the cluster
	@$(CLUSTER) node-new

node-stop: ## Shut down one local node gracefully (I=2)
	@$(CLUSTER) node-stop "$(I)"

node-kill: ## Kill one local node with SIGKILL to simulate a crash (I=2)
	@$(CLUSTER) node-kill "$(I)"

node-start: ## Restart one stopped local node (I=2)
	@$(CLUSTER) node-start "$(I)"

benchmarks benchmark-ageing benchmark-compression benchmark-kept benchmark-outage benchmark-placement benchmark-repair benchmark-scale benchmark-strain benchmark-tenants: export QUORATE_BIN := $(RELEASE)/release/quorate

sites: build ## Start two local clusters (NODES=3 each), joined as the sites east and west
	@scripts/local-sites.sh start $(NODES)

sites-stop: ## Stop both local sites and keep their data
	@scripts/local-sites.sh stop

sites-clean: ## Stop both local sites and delete their data
	@scripts/local-sites.sh clean

site-kill: ## Kill all nodes of one local site (SITE=east)
	@scripts/local-sites.sh kill "$(SITE)"

site-start: ## Start the nodes of one local site again (SITE=east)
	@scripts/local-sites.sh start-site "$(SITE)"

bench: ## Benchmark the local cluster (BENCH_ARGS="put --bucket bench --size 1MiB --duration 10s")
	@$(CLUSTER) bench $(BENCH_ARGS)

benchmarks: release fault-deps ## Compare Quorate with MinIO, SeaweedFS and Garage, if their binaries are on PATH
	benchmarks/benchmarks.py

MEASURED = $(or $(PROGRAM),$(RELEASE)/release/quorate)
MEASURED_BUILD = $${BUILT_FROM:-$(or $(PROGRAM),commit $$(git rev-parse --short HEAD) built with make release)}

benchmark-report: $(if $(PROGRAM),,release) fault-deps ## Measure all figures of docs/benchmarks.md and update that page (PROGRAM=FILE BUILT_FROM=TEXT measures that binary)
	tests/e2e/install.sh base
	"$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate/e2e-venv/bin/python" benchmarks/report.py \
		--program "$(MEASURED)" --build "$(MEASURED_BUILD)" $(REPORT_ARGS)
	benchmarks/one_server.py --program "$(MEASURED)" --three-servers --publish "$(MEASURED_BUILD)" $(SERVER_ARGS)
	benchmarks/sustained.py --program "$(MEASURED)" --publish "$(MEASURED_BUILD)" $(SUSTAINED_ARGS)
	benchmarks/sustained.py --program "$(MEASURED)" --publish "$(MEASURED_BUILD)" $(SUSTAINED_ARGS) --disks 4

benchmark-sustained: $(if $(PROGRAM),,release) fault-deps ## Run only the sustained workload (SUSTAINED_ARGS="--contenders Quorate --seconds 1800")
	benchmarks/sustained.py --program "$(MEASURED)" $(SUSTAINED_ARGS)

benchmark-server: $(if $(PROGRAM),,release) fault-deps ## Compare one server with 4 and 12 disks with MinIO
	benchmarks/one_server.py --program "$(MEASURED)" $(SERVER_ARGS)

benchmark-operations: $(if $(PROGRAM),,release) fault-deps ## Compare each S3 operation with MinIO on one server (OPERATIONS_ARGS="--clients 1 --only List")
	tests/e2e/install.sh base
	"$${XDG_CACHE_HOME:-$$HOME/.cache}/quorate/e2e-venv/bin/python" benchmarks/operations.py --program "$(MEASURED)" $(OPERATIONS_ARGS)

benchmark-ageing: release fault-deps ## Compare a new store with one that holds ten million objects after an hour of overwrites
	benchmarks/ageing-benchmark.py

benchmark-kept: release ## Compare replication, erasure coding and encryption on six local nodes
	benchmarks/kept-benchmark.sh

# The quorate binary also limits the system allocator to two arenas.
benchmark-events: release ## Compare the CPU time of a PUT with and without a notification, and measure the lag of events
	benchmarks/events.py --program $(RELEASE)/release/quorate

benchmark-backup: export QUORATE_BIN := $(RELEASE)/release/quorate
benchmark-backup: release ## Compare a backup and a restore with rclone and restic
	benchmarks/backup.py $(BACKUP_ARGS)

benchmark-kv: export QUORATE_BIN := $(RELEASE)/release/quorate
benchmark-kv: release ## Compare the key-value API with etcd on three local nodes each; needs Go (KV_ARGS="--concurrency 128")
	benchmarks/kv.py $(KV_ARGS)

benchmark-cassandra: $(if $(PROGRAM),,release) ## Compare the key-value API with Cassandra, also while a node fails; needs Go, Maven and JDK 17
	benchmarks/ycsb.py --program "$(MEASURED)" $(YCSB_ARGS)

benchmark-large-node: build ## Measure a node with 12 disks and 10 million extents; needs 5 GB (LARGE_NODE_ARGS="--previous BINARY")
	@$(BUILD) build --release --locked --workspace --example node-benchmark $(FEATURES)
	benchmarks/large_node.py --program $(CARGO_TARGET_DIR)/release/quorate \
		--loader $(CARGO_TARGET_DIR)/release/examples/node-benchmark $(LARGE_NODE_ARGS)

benchmark-metadata: deps ## Measure one metadata store with 50 million rows; needs 7 GB (METADATA_ARGS="--objects 1000000")
	@$(BUILD) build --release --locked --workspace --example metadata-benchmark $(FEATURES)
	data=$$(mktemp -d .local-metadata.XXXXXX) && trap 'rm -rf "$$data"' EXIT && \
		MALLOC_ARENA_MAX=2 $(CARGO_TARGET_DIR)/release/examples/metadata-benchmark --data "$$data" $(METADATA_ARGS)

benchmark-placement: release fault-deps ## Measure how evenly one bucket fills 6, 12 and 14 local nodes (PLACEMENT_ARGS="--nodes 9")
	benchmarks/placement.py $(PLACEMENT_ARGS)

benchmark-outage: release ## Measure throughput during and after an outage on five local nodes (FOR=10s)
	benchmarks/outage-benchmark.sh

benchmark-repair: release ## Measure the cost of anti-entropy and rebuilds on three local nodes (RECORDS=100000)
	benchmarks/repair-benchmark.sh

benchmark-scale: release ## Measure the cost per request as a bucket grows (KEYS=1000000, VERSIONS=10000)
	benchmarks/scale-benchmark.sh

benchmark-strain: release ## Measure tombstones, slow clients, many buckets, hot objects, mixed sizes, high latency and rebalancing
	benchmarks/strain-benchmark.py

benchmark-compression: release ## Compare compressed logs with zstd -1, and measure the CPU time for random data
	benchmarks/compressed.py $(COMPRESSION_ARGS)

benchmark-tenants: release ## Measure a tenant's latency beside a flood, with and without rate limits, and the cost of session tokens
	benchmarks/tenants.py $(TENANTS_ARGS)

e2e: build ## Run the end-to-end tests with real S3 clients (E2E_ARGS="test_listing.py")
	tests/e2e/run.sh $(E2E_ARGS)

soak: programs ## Run fresh simulation seeds and the slow tests that have waited longest (FOR=20m)
	@scripts/soak.sh "$(if $(filter file,$(origin FOR)),20m,$(FOR))"

upgrade-test: build ## Test a rolling upgrade from the previous release, and a rollback, under load
	tests/e2e/run.sh -m upgrade $(E2E_ARGS)

install-test: deps ## Install HEAD with cargo and store an object with it (PROGRAM=FILE tests that binary instead)
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && tests/installed.sh $(PROGRAM)

simulation: programs ## Run the deterministic simulation (SEEDS=20 per scenario)
	$(CARGO_TARGET_DIR)/release/quorate-simulation --seeds $(SEEDS) $(SIMULATION_ARGS)

simulation-fixed: programs ## Run the seeds of the combined simulation that cover every feature and fault
	$(CARGO_TARGET_DIR)/release/quorate-simulation --fixed --no-shrink

mutations: deps ## Check that the tests detect every planted bug (MUTATIONS_ARGS="--within 180")
	@$(BUILD) test --no-run --release --locked --workspace --features quorate-simulation/mutations
	@# The mutation runner calls cargo test, and must use the same options to avoid a rebuild.
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && CARGO="$(QUICK)" \
		$(CARGO_TARGET_DIR)/release/quorate-simulation mutations $(MUTATIONS_ARGS)
	@# Delete the binary that contains the planted bugs, so that it cannot be installed by mistake.
	$(if $(FEATURES),,rm -f "$(QUORATE_BIN)")

fuzz: deps ## Fuzz the parsers with mutated input (FOR=30 seconds per target)
	@export FUZZ_SECONDS=$(FOR) && $(BUILD) test --release --locked --workspace $(FEATURES) --lib -- --nocapture \
		fuzz:: codec::reader::tests::mutated

fuzz-guided: deps ## Fuzz the parsers with coverage guidance (FOR=30 seconds per target, ONLY=name filter)
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && CARGO="$(QUICK)" tests/fuzz/guided.sh $(FOR) $(ONLY)

fault-deps:
	@scripts/install-deps.sh faults

jepsen: programs fault-deps ## Run every Jepsen-style workload under every fault mix (WORKLOADS, MIXES, FOR=30 seconds each; several hours)
	$(CARGO_TARGET_DIR)/release/quorate-jepsen matrix --workloads "$(WORKLOADS)" \
		--mixes "$(MIXES)" --seconds $(FOR) --seed $(SEED) --binary "$(QUORATE_BIN)" \
		--reports "$(REPORTS)"

jepsen-slice: programs fault-deps ## Run a few minutes of the Jepsen-style tests (SEED=1)
	@jepsen/slice.sh "$(CARGO_TARGET_DIR)/release/quorate-jepsen" "$(QUORATE_BIN)" $(SEED)

package: $(if $(PROGRAM),,deps) ## Build the binaries, packages and container image into dist/ (ARCHITECTURES="x86_64 aarch64"; PROGRAM=FILE packages that binary)
	scripts/package/build.sh $(ARCHITECTURES)

package-test: ## Install the packages of dist/ into a temporary root, and store an object with each (needs root)
	tests/packaged.sh

release-test: deps package-test image-test ## Test dist/: the packages, the images, real clients, and an upgrade with a rollback (needs root)
	export QUORATE_BIN="$(CURDIR)/dist/quorate-linux-$$(uname -m)" && tests/e2e/run.sh --suite essential && \
		tests/e2e/run.sh --suite all test_release.py test_cpu.py test_upgrade_cdb732a.py

image-test: ## Test the container image with bubblewrap instead of a container engine (needs root)
	QUORATE_IMAGE="$(CURDIR)/dist/quorate-image-$$(uname -m).tar" \
		QUORATE_COMPAT_IMAGE="$(CURDIR)/dist/quorate-image-compat-$$(uname -m).tar" \
		QUORATE_BIN="$(CURDIR)/dist/quorate-linux-$$(uname -m)" tests/e2e/run.sh test_image.py test_compat_image.py
