# The commands for a newcomer: make install-quick, make demo, make test. `make` alone lists the rest.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.NOTPARALLEL:
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(MAKEFILE_LIST))

# Outside the checkout, so that the next clean checkout finds the dependencies built. Nothing relies on it.
CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/raftnode
export CARGO_TARGET_DIR ?= $(CACHE)/target
RELEASE := $(CARGO_TARGET_DIR)/release
PROGRAMS := -p raftnoded -p raftctl

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /  make \1\t/p' $(MAKEFILE_LIST) | expand -t 24

# Tests and benchmarks link a prebuilt RocksDB.
CARGO_ROCKSDB := scripts/with-rocksdb cargo

# PGO=yes adds profile-guided optimization to each release build. It is the default only for the packages.
PGO ?= $(if $(filter deb dist test-deb,$(MAKECMDGOALS)),yes,no)
$(if $(filter yes no,$(PGO)),,$(error PGO must be yes or no))
BUILD_RELEASE := $(if $(filter yes,$(PGO)),scripts/build-profiled,cargo build --locked --release) $(PROGRAMS)

# Setup

setup:
	@scripts/setup build
	scripts/claim-target

setup-rocksdb: setup
	@scripts/setup rocksdb

setup-all: setup-rocksdb
	@scripts/setup tests

setup-clients: setup-all
	@scripts/setup clients

# Install

PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
ROCKSDB ?= yes
$(if $(filter yes no,$(ROCKSDB)),,$(error ROCKSDB must be yes or no))
NO_ROCKSDB := --no-default-features --features raftnoded/cloud

# install-from FOLDER: copies both programs into PREFIX/bin.
define install-from
	bin="$(DESTDIR)$(PREFIX:~/%=$(HOME)/%)/bin"
	mkdir -p "$$bin"
	install $(1)/raftnoded $(1)/raftctl "$$bin"
	echo "Installed raftnoded and raftctl in $$bin."
	[[ :$$PATH: == *:"$$bin":* ]] || echo "Add that directory to your PATH."
endef

# The shortest build: no optimization, RocksDB or cloud storage.
BUILD_DEMO := cargo build --locked --profile demo --no-default-features $(PROGRAMS)

install-quick: setup ## Install both programs for a first try: quick to build, but not optimized (PREFIX=~/.cargo)
	@$(BUILD_DEMO)
	$(call install-from,$(CARGO_TARGET_DIR)/demo)
	echo "This build is for a first try. For real use and for measurements, run make install."

install: $(if $(filter yes,$(ROCKSDB)),setup-rocksdb,setup) ## Install both programs (PREFIX=~/.cargo; ROCKSDB=no builds much faster, PGO=yes runs faster)
	@$(BUILD_RELEASE) $(if $(filter no,$(ROCKSDB)),$(NO_ROCKSDB))
	$(call install-from,$(RELEASE))

# Packages

# A package must not need the RocksDB of this machine, so it always builds that library.
package-programs: setup-rocksdb
	@env -u ROCKSDB_LIB_DIR $(BUILD_RELEASE)

dist: package-programs ## Build an archive of both programs, with a checksum (OUTPUT=FOLDER; PGO=no builds faster)
	@raftnoded/packaging/dist.sh $(RELEASE) "$(or $(OUTPUT),$(CARGO_TARGET_DIR)/dist)"

deb: package-programs ## Build a Debian package (OUTPUT=FOLDER; PGO=no builds faster)
	@raftnoded/packaging/deb.sh $(RELEASE) "$(or $(OUTPUT),$(CARGO_TARGET_DIR)/debian)"

# Demo

demo: setup demo-stop ## Build quickly, start three members on loopback, store and read a key
	@$(BUILD_DEMO)
	scripts/demo $(CARGO_TARGET_DIR)/demo $(CACHE)/demo

demo-stop: ## Stop the members of the demo; their data stays
	@scripts/demo-stop $(CACHE)/demo

# Tests

CORES := $(shell getconf _NPROCESSORS_ONLN)

# The tests have two builds. The quick one has the libraries of the product, without optimization or RocksDB.
QUICK := --locked --profile quick --workspace --exclude tests --exclude simulator --exclude checker \
  --no-default-features --features raftnoded/cloud --lib
# `cargo test` turns the simulation on by itself, but `cargo build` does not.
FULL := --locked --workspace --features tests/simulation
BUILD_FULL := $(CARGO_ROCKSDB) build $(FULL) --bins --examples --test tests

# The second tier has no unit tests of these crates, because their optimized build would take minutes.
SECOND_TIER := --exclude raftctl --exclude raftnoded --exclude raftnoded-raft

# watched SECONDS: names the tests that hang once `cargo test` has printed nothing for that long.
watched = --config "target.'cfg(unix)'.runner = ['$(CURDIR)/scripts/test-runner', '$(1)']"
TEST_QUICK := cargo test $(QUICK) $(call watched,120) --no-fail-fast
TEST_FULL := $(CARGO_ROCKSDB) test $(FULL) $(call watched,900) --no-fail-fast

# listed SECTION: the lines in that section of tests/tiers.txt.
listed = $(shell sed -n '/^\[$(1)\]/,/^\[/ { /^[a-z:_]/p }' tests/tiers.txt)
SLOW := $(call listed,slow)
LOAD := $(call listed,load)
CLIENTS := $(call listed,clients)
SKIP_ON_REQUEST := $(addprefix --skip ,$(call listed,on request))

# Tests often wait, so there are more threads than cores: threads PER_CORE.
threads = export RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$(($(CORES) < 6 ? $(1) * $(CORES) : 6 * $(1)))}

test: setup ## Check the format, and run the first tier: the unit tests (no RocksDB, no root)
	@cargo fmt --all --check
	$(call threads,3)
	$(TEST_QUICK) -- $(addprefix --skip ,$(SLOW))

test-all: test lint test-slow ## Run make test, make lint and make test-slow, as CI does

# The first command builds all tests at once, which keeps the cores busy.
test-slow: setup-all ## Run the second tier: real processes, simulations and RocksDB
	@$(TEST_FULL) $(SECOND_TIER) --exclude raftnode --lib --test tests --no-run
	$(BUILD_FULL)
	$(call threads,3)
	$(TEST_FULL) $(SECOND_TIER) --exclude raftnode --lib
	$(TEST_FULL) $(SECOND_TIER) --doc
	$(TEST_FULL) --test tests -- --include-ignored $(SKIP_ON_REQUEST) $(addprefix --skip ,$(LOAD) $(CLIENTS))

test-load: setup-all ## Run the tests with heavy load, one at a time
	@$(BUILD_FULL)
	$(TEST_FULL) --test tests -- --ignored --test-threads 1 $(SKIP_ON_REQUEST) $(LOAD)

test-clients: setup-clients ## Run the test suite of Redis, and client libraries in five languages
	@$(BUILD_FULL)
	$(call threads,1)
	$(TEST_FULL) --test tests -- --ignored $(SKIP_ON_REQUEST) $(CLIENTS)

lint: setup-rocksdb ## Run clippy, build the documentation, and check the scripts and the licenses
	@.ci/lint-scripts
	cargo fetch --quiet --locked
	.ci/tool cargo-deny --offline --locked check bans licenses sources
	$(CARGO_ROCKSDB) clippy $(FULL) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO_ROCKSDB) doc $(FULL) --no-deps --document-private-items

TIER ?= 1
$(if $(filter 1 2,$(TIER)),,$(error TIER must be 1 or 2))
IS_TIER_2 := $(filter 2,$(TIER))
TEST_ONE := $(if $(IS_TIER_2),$(TEST_FULL) --test tests,cargo test $(QUICK) $(call watched,900))
ALSO_IGNORED := $(if $(IS_TIER_2),--include-ignored $(SKIP_ON_REQUEST))

test-one: $(if $(IS_TIER_2),setup-clients,setup) ## Run the unit tests whose names contain NAME, or with TIER=2 the end-to-end tests
	@name=$${NAME:?usage: make test-one NAME=part_of_a_name [TIER=2]}
	$(if $(IS_TIER_2),$(BUILD_FULL))
	found=$$($(TEST_ONE) --quiet -- --list "$$name" $(ALSO_IGNORED) | awk '/: test$$/ { n++ } END { print n + 0 }')
	[ "$$found" -gt 0 ] ||
	  { echo "no test of tier $(TIER) has \"$$name\" in its name$(if $(IS_TIER_2),,; try TIER=2)" >&2; exit 1; }
	$(TEST_ONE) -- "$$name" $(ALSO_IGNORED)

test-deb: package-programs ## Install the Debian package and the archive into a new Debian system, and start them there (PGO=no builds faster)
	@scripts/setup deb
	$(BUILD_FULL)
	export RAFTNODE_PROGRAMS=$(RELEASE)
	$(CARGO_ROCKSDB) test $(FULL) --test tests -- --ignored --nocapture --test-threads 1 packaging::on_request::

test-patroni: setup-all ## Run PostgreSQL with Patroni, and kill our leader ten times
	@$(BUILD_FULL)
	$(CARGO_ROCKSDB) test $(FULL) --test tests -- --ignored patroni::

PREVIOUS := 0.6
PREVIOUS_BIN := $(CACHE)/releases/$(PREVIOUS)

previous-release: setup-rocksdb ## Build the programs of a release once (PREVIOUS=0.6, or a commit)
	@scripts/with-rocksdb scripts/build-release $(PREVIOUS) $(PREVIOUS_BIN)

# Some unit tests of the stored formats have a variant for RocksDB, which the first tier lacks.
test-upgrade: previous-release ## Upgrade clusters of the previous release under load, and go back (PREVIOUS=0.6, or a commit)
	@$(BUILD_FULL)
	RAFTNODE_PROGRAMS=$(PREVIOUS_BIN) $(TEST_FULL) --test tests -- --ignored --nocapture compatibility::rolling::
	$(TEST_FULL) --exclude raftctl --exclude raftnode --lib -- data_dir:: offline:: storage::

MINUTES ?= 10

simulate: setup-rocksdb ## Simulate clusters with new seeds on all cores (MINUTES=10), or repeat one (SEED=17, TRACE=1)
	@export SIMULATE_MINUTES=$(MINUTES) $(SEED:%=RAFTNODE_SEED=%) $(TRACE:%=RAFTNODE_TRACE=%) $(BUG:%=RAFTNODE_BUG=%)
	$(BUILD_FULL)
	$(CARGO_ROCKSDB) test --quiet $(FULL) --test tests -- --ignored --nocapture on_request::$(if $(SEED),one_seed,new_seeds)

simulate-bugs: setup-rocksdb ## Show that new seeds find each deliberate bug within five minutes (BUG=part_of_a_name)
	@$(BUILD_FULL)
	$(BUG:%=SIMULATE_BUGS=%) $(CARGO_ROCKSDB) test --quiet $(FULL) --test tests -- --ignored --nocapture on_request::each_bug

REMOVE ?= 0

simulate-checks: setup-all ## List the checks that new seeds never fire, and remove random ones (MINUTES=10, REMOVE=30, CHECKS=area_or_path)
	@cargo test --locked -p checks --features program
	SIMULATE_MINUTES=$(MINUTES) SIMULATE_REMOVALS=$(REMOVE) SIMULATE_CHECKS="$(CHECKS)" scripts/simulate-checks $(CACHE)/checks

FUZZ_MINUTES ?= 10

# A failing input ends only its own target.
fuzz: setup-rocksdb ## Feed mutated input to every parser (FUZZ_MINUTES=10 in all)
	@targets() { $(CARGO_ROCKSDB) test --quiet $(FULL) --no-fail-fast --lib --bins -- fuzz:: "$$@"; }
	count=$$(targets --list | grep -c ': test$$')
	FUZZ_SECONDS=$$(($(FUZZ_MINUTES) * 60 / count)) targets --nocapture --test-threads 1

SOAK_STORE ?= memory
SOAK_MINUTES ?= 60

soak: setup-all ## Inject faults at random and check every answer (SOAK_MINUTES=60, SOAK_STORE=memory, SOAK_REPORT=FILE)
	@$(BUILD_FULL)
	export SOAK_STORE=$(SOAK_STORE) SOAK_MINUTES=$(SOAK_MINUTES) SOAK_REPORT=$(abspath $(SOAK_REPORT))
	$(CARGO_ROCKSDB) test $(FULL) --test tests -- --ignored --nocapture --test-threads 1 soak::random_faults

fix: setup-rocksdb ## Format, and apply the fixes of clippy
	@$(CARGO_ROCKSDB) clippy $(FULL) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

# Benchmarks

BENCHMARK := cargo test --locked --release -p tests -- --ignored --nocapture --test-threads 1

optimized: setup
	@$(BUILD_RELEASE) --no-default-features

# Puts a recent etcd first in PATH, if Debian has one.
define recent-etcd
	[ -d $(CACHE)/etcd ] || tests/benchmarks/etcd.sh $(CACHE)/etcd || echo "using the etcd in PATH" >&2
	export PATH=$(CACHE)/etcd/usr/bin:$$PATH
endef

bench: setup-clients ## Compare the throughput with the floor, Redis and etcd (BENCH_SUBJECTS, BENCH_LOADS; see docs/reference/benchmarks.md)
	@scripts/setup wrk
	$(recent-etcd)
	scripts/with-rocksdb $(BUILD_RELEASE)
	cargo build --locked --release -p floor
	BENCH_CHART=$(abspath $(BENCH_CHART)) $(BENCHMARK) benchmarks::throughput:: $(if $(BENCH_SUBJECTS)$(BENCH_LOADS),,benchmarks::etcd:: --skip slow_failover)

bench-etcd: setup-clients ## Compare with etcd under etcd clients (BENCH_ONLY=puts, shell, latency, lists, watches or failover; BENCH_SUBJECTS)
	@$(recent-etcd)
	scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::etcd::$(BENCH_ONLY) $(if $(BENCH_ONLY),,--skip slow_failover)

bench-instructions: setup-all ## Count the instructions and allocations of a request (BENCH_SUBJECTS, BENCH_LOADS, BENCH_PROFILES=FOLDER)
	@scripts/setup valgrind
	scripts/with-rocksdb $(BUILD_RELEASE)
	BENCH_PROFILES=$(abspath $(BENCH_PROFILES)) $(BENCHMARK) benchmarks::instructions::

bench-failover: optimized setup-clients ## Measure how long writes pause when the leader changes, compared with etcd
	@scripts/setup strace
	$(recent-etcd)
	$(BENCHMARK) benchmarks::leader:: $(if $(BENCH_SUBJECTS),,benchmarks::etcd::failover:: benchmarks::etcd::slow_failover::)

bench-sick-member: optimized setup-clients ## Count the locks that a sick member costs, compared with etcd (needs root)
	@scripts/setup sick-member
	$(recent-etcd)
	tests/benchmarks/sick-member.sh $(RELEASE)

bench-dashboard: setup-rocksdb ## Measure what a dashboard costs, and how it copes with a million keys (BENCH_KEYS, BENCH_SUBJECTS)
	@scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::dashboard::
	cargo test --locked --release --no-default-features -p raftctl -- --ignored --nocapture --test-threads 1 tui::tests::figures

bench-large: setup-rocksdb ## Measure import, cp, memory, restart and the comparison of members with up to 10,000,000 keys (BENCH_ONLY=speed, growth, copy, redis, small or comparison, BENCH_SUBJECTS=rocksdb, BENCH_KEYS="10000 1000000")
	@$(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::large::$(BENCH_ONLY)

bench-history: setup-rocksdb ## Measure what a history costs, and the undo of a million deletes (BENCH_ONLY=memory or undo, BENCH_KEYS, BENCH_SUBJECTS)
	@scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::history::$(BENCH_ONLY)

bench-repair: setup-rocksdb ## Measure the repair of a damaged member, and the replacement of a lost one (BENCH_ONLY=repair or replacement, BENCH_KEYS, BENCH_SUBJECTS)
	@scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::repair::$(BENCH_ONLY)

bench-replay: setup-rocksdb ## Compare the replay of a kept log with the cluster that wrote it (BENCH_SECONDS, BENCH_SUBJECTS)
	@scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::replay::

bench-collections: setup-rocksdb ## Compare collections and scripts with Redis, age a queue, and fill caches and bitmaps (BENCH_ONLY=caches or queues)
	@scripts/with-rocksdb $(BUILD_RELEASE)
	$(BENCHMARK) benchmarks::collections::$(BENCH_ONLY)

reference: setup-rocksdb ## Update the pages on commands, settings and problems from the programs
	@$(BUILD_FULL)
	WRITE_REFERENCE=1 $(TEST_FULL) --test tests -- cli::docs::reference

screenshots: optimized ## Update the pictures of the README with the real program
	@cargo test --locked --release -p tests -- --ignored --nocapture cli::pictures::
