# The only door: everything that a person or a machine does here is a target of this file.

SHELL := /bin/bash
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

CARGO ?= cargo
NODES ?=
SEEDS ?= 20
FOR ?= 30
WORKLOADS ?= register,cas-register,creators,counter,delete-recreate,lww,list,set,multipart,siblings,kv-register,versions
MIXES ?= p,d,s,m,x,c,r,cp,cdp,dpr,scmdp
SEED ?= 1
REPORTS ?= $(CARGO_TARGET_DIR)/partition-tests
E2E_ARGS ?=
SIMULATION_ARGS ?=
FEATURES ?=
TEST_ARGS ?=
MUTATIONS_ARGS ?=
ONLY ?=
BENCH_ARGS ?= mixed --bucket bench --duration 10s
ARCHITECTURES ?=

# All that runs on this machine is built alike, so that nothing is compiled twice: with a prebuilt RocksDB, unless
# ROCKSDB=compile, and with our own crates optimised little. What ships has a folder of its own.
export ROCKSDB ?=
QUICK := $(CARGO) --config config/quick.toml
BUILD := eval "$$(scripts/prebuilt-rocksdb.sh)" && $(QUICK)
export CARGO_TARGET_DIR ?= $(CURDIR)/target
RELEASE := $(CARGO_TARGET_DIR)/ship
export QUORATE_BIN := $(CARGO_TARGET_DIR)/release/quorate
CLUSTER := scripts/local-cluster.sh

.PHONY: help deps build programs release test check fmt-check lint clippy doc reference fix \
	cluster cluster-stop cluster-clean cluster-status node-new node-stop node-kill node-start \
	bench benchmarks benchmark-ageing benchmark-kept benchmark-outage benchmark-repair benchmark-scale benchmark-strain \
	e2e upgrade-test install-test simulation mutations fuzz fuzz-guided \
	fault-deps jepsen jepsen-slice package image-test

help: ## List every target
	@awk 'BEGIN { FS = ":.*## " } /^[a-z0-9-]+:.*## / { printf "  make %-26s %s\n", $$1, $$2 }' \
		$(MAKEFILE_LIST)

deps: ## Install what a build needs from Debian's packages
	@scripts/install-deps.sh

# Of the whole workspace, so that dependencies have the features that tests need.
build: deps ## Build the binary, to run it here
	@$(BUILD) build --release --locked --workspace --bin quorate $(FEATURES)

programs: deps ## Build the binary and the programs that test it
	@$(BUILD) build --release --locked --workspace --bins $(FEATURES)

release: deps ## Build the binary that ships: optimised in full, by a run of it (TRAINING=none: without), RocksDB compiled
	host=$$(rustc --print host-tuple) && trained=$$(scripts/training.sh) && \
		ROCKSDB_COMPILE=1 $(CARGO) build --release --locked --target "$$host" --target-dir $(RELEASE) --config "$$trained" && \
		install -D "$(RELEASE)/$$host/release/quorate" $(RELEASE)/release/quorate
	@echo "$(RELEASE)/release/quorate"

test: deps ## Run all tests, or some (TEST_ARGS="--lib s3::request::router")
	@$(BUILD) test --release --locked --workspace $(FEATURES) $(TEST_ARGS)

check: fmt-check lint clippy doc test ## Format, lints, documentation and tests: what must pass

fmt-check: ## Check the formatting
	$(CARGO) fmt --all --check

lint: ## Lint the Python, shell and JavaScript files, and type-check those that are not tests
	@scripts/lint/run.sh

clippy: deps ## Check the lints
	@# Clippy hands on only the options that come behind its name.
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && \
		$(CARGO) clippy --config config/quick.toml --release --locked --workspace --all-targets -- -D warnings

doc: deps ## Check the documentation
	@export RUSTDOCFLAGS="-D warnings" && $(BUILD) doc --release --locked --no-deps --document-private-items

reference: deps ## Regenerate docs/reference/ and the OpenAPI documents from the code
	@export QUORATE_UPDATE_REFERENCE=1 && $(BUILD) test --release --locked --workspace $(FEATURES) --lib is_up_to_date

fix: ## Format the code
	$(CARGO) fmt --all

cluster: build ## Start a local cluster (NODES=3) and print how to use it
	@$(CLUSTER) start $(NODES)

cluster-stop: ## Stop the local cluster; its data stays
	@$(CLUSTER) stop

cluster-clean: ## Stop the local cluster and remove its data
	@$(CLUSTER) clean

cluster-status: ## Show the local cluster's health and nodes
	@$(CLUSTER) status || true

node-new: build ## Start one more node beside the local cluster: it waits to be added
	@$(CLUSTER) node-new

node-stop: ## Stop one node of the local cluster in order (I=2)
	@$(CLUSTER) node-stop "$(I)"

node-kill: ## Kill one node of the local cluster, as a crash would (I=2)
	@$(CLUSTER) node-kill "$(I)"

node-start: ## Start one node of the local cluster again (I=2)
	@$(CLUSTER) node-start "$(I)"

benchmarks benchmark-ageing benchmark-kept benchmark-outage benchmark-repair benchmark-scale benchmark-strain: export QUORATE_BIN := $(RELEASE)/release/quorate

bench: ## Measure the local cluster (BENCH_ARGS="put --bucket b --size 1MiB --duration 10s")
	@$(CLUSTER) bench $(BENCH_ARGS)

benchmarks: release fault-deps ## Measure Quorate side by side with those of minio, weed and garage that are on the path
	benchmarks/benchmarks.py

benchmark-ageing: release fault-deps ## Measure a store of ten million objects after an hour of overwrites, beside a fresh one
	benchmarks/ageing-benchmark.py

benchmark-kept: release ## Measure copies against an erasure code and encryption, on a local cluster of six
	benchmarks/kept-benchmark.sh

benchmark-outage: release ## Measure what an outage costs, on a local cluster of five (FOR=10s)
	benchmarks/outage-benchmark.sh

benchmark-repair: release ## Measure what repair costs, on a local cluster of three (RECORDS=100000)
	benchmarks/repair-benchmark.sh

benchmark-scale: release ## Measure whether requests stay as cheap as a bucket grows (KEYS=1000000, VERSIONS=10000)
	benchmarks/scale-benchmark.sh

benchmark-strain: release ## Measure deleted keys, slow clients, many buckets, a herd, bulk beside small, a far site, and a move
	benchmarks/strain-benchmark.py

e2e: build ## Run the clients' tests against clusters of their own (E2E_ARGS="test_listing.py")
	tests/e2e/run.sh $(E2E_ARGS)

upgrade-test: build ## Upgrade clusters of the commits 7b597d4 and e5f7cb7 to this one, node by node and under load
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && export CARGO="$(QUICK)" && \
		tests/e2e/former.sh $(CARGO_TARGET_DIR)/former 7b597d4 && \
		tests/e2e/former.sh $(CARGO_TARGET_DIR)/former-e5f7cb7 e5f7cb7
	QUORATE_FORMER_BIN=$(CARGO_TARGET_DIR)/former/release/quorate \
		QUORATE_E5F7CB7_BIN=$(CARGO_TARGET_DIR)/former-e5f7cb7/release/quorate \
		tests/e2e/run.sh test_upgrade.py test_upgrade_e5f7cb7.py test_upgrade_s3.py \
		test_secret_rotation.py::test_a_node_with_two_secrets_works_with_nodes_of_an_older_release

install-test: deps ## Install the committed state with cargo, and have it store an object (PROGRAM=FILE: that program)
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && tests/installed.sh $(PROGRAM)

simulation: programs ## Run the simulation over seeds (SEEDS=20)
	$(CARGO_TARGET_DIR)/release/quorate-simulation --seeds $(SEEDS) $(SIMULATION_ARGS)

mutations: deps ## Plant each bug and see that it is found (MUTATIONS_ARGS="--within 180")
	@$(BUILD) test --no-run --release --locked --workspace --features quorate-simulation/mutations
	@# It has cargo run tests: with other options all would be compiled once more.
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && CARGO="$(QUICK)" \
		$(CARGO_TARGET_DIR)/release/quorate-simulation mutations $(MUTATIONS_ARGS)
	@# A node with sleeping bugs is none to be installed by mistake.
	$(if $(FEATURES),,rm -f "$(QUORATE_BIN)")

fuzz: deps ## Read bytes that were tampered with, each kind FOR=30 seconds
	@export FUZZ_SECONDS=$(FOR) && $(BUILD) test --release --locked --lib fuzz:: -- --nocapture

fuzz-guided: deps ## The same, led by the code that each input reaches (FOR=30, ONLY=part of a name)
	@eval "$$(scripts/prebuilt-rocksdb.sh)" && CARGO="$(QUICK)" tests/fuzz/guided.sh $(FOR) $(ONLY)

fault-deps:
	@scripts/install-deps.sh faults

jepsen: programs fault-deps ## Run workloads under mixes of faults (WORKLOADS, MIXES, FOR=30 seconds each: 130 minutes)
	$(CARGO_TARGET_DIR)/release/quorate-jepsen matrix --workloads "$(WORKLOADS)" \
		--mixes "$(MIXES)" --seconds $(FOR) --seed $(SEED) --binary "$(QUORATE_BIN)" \
		--reports "$(REPORTS)"

jepsen-slice: programs fault-deps ## Run a few minutes of that (SEED=1)
	@jepsen/slice.sh "$(CARGO_TARGET_DIR)/release/quorate-jepsen" "$(QUORATE_BIN)" $(SEED)

package: deps ## Build what people install into dist/ (ARCHITECTURES="x86_64 aarch64")
	scripts/package/build.sh $(ARCHITECTURES)

image-test: ## Run the packaged image's containers, as root, with bubblewrap in place of an engine
	QUORATE_IMAGE="$(CURDIR)/dist/quorate-image-$$(uname -m).tar" \
		QUORATE_BIN="$(CURDIR)/dist/quorate-linux-$$(uname -m)" tests/e2e/run.sh test_image.py
