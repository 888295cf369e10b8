# The commands for a newcomer: make install, make demo, make test. `make` alone lists the rest.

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

# install COMMAND-OR-TEST, PACKAGES
define install
	if ! { $(1); } >/dev/null 2>&1; then
	  command -v apt-get >/dev/null || { echo "please install: $(2)" >&2; exit 1; }
	  sudo=$$([ "$$(id -u)" = 0 ] || echo sudo)
	  $$sudo apt-get update -qq
	  $$sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $(2) >/dev/null
	fi
endef

# Setup

# It also removes the builds of another checkout, which cargo would mistake for current ones.
setup:
	@command -v cargo >/dev/null || { echo "please install Rust: https://rustup.rs" >&2; exit 1; }
	$(call install,command -v cc,gcc libc6-dev)
	if [ "$$(cat $(CARGO_TARGET_DIR)/checkout 2>/dev/null)" != "$(CURDIR)" ]; then
	  for profile in dev quick demo release; do
	    cargo clean --quiet --locked --profile $$profile --workspace
	  done
	  mkdir -p $(CARGO_TARGET_DIR)
	  echo "$(CURDIR)" >$(CARGO_TARGET_DIR)/checkout
	fi

setup-rocksdb: setup
	@$(call install,command -v c++,g++)
	$(call install,ls /usr/lib/llvm-*/lib /usr/lib/*-linux-gnu | grep -E '^libclang(-[0-9.]+)?\.so',libclang-dev)

setup-all: setup-rocksdb
	@$(call install,PATH=$$PATH:/usr/sbin:/sbin; command -v mkfs.ext4 && command -v e2fsck && command -v mount,e2fsprogs mount)
	$(call install,command -v faketime,faketime)
	$(call install,python3 -m pip --version,python3-pip)
	$(call install,command -v node && command -v npm,nodejs npm)
	$(call install,dpkg -s ruby-sidekiq,ruby ruby-sidekiq)
	$(call install,dpkg -s php-illuminate-queue,php-cli php-redis $(addprefix php-illuminate-,queue redis container events bus))
	$(call install,dpkg -s php-symfony-cache,php-symfony-cache)
	$(call install,command -v go,golang-go)
	$(call install,command -v tclsh,tcl)
	$(call install,command -v openssl,openssl)
	$(call install,command -v gpg && command -v gpg-agent,gpg gpg-agent)
	$(call install,command -v systemd-analyze,systemd)
	$(call install,test -x /usr/sbin/haproxy,haproxy)
	$(call install,command -v redis-server,redis-server)
	$(call install,command -v etcd && command -v etcdctl,etcd-server etcd-client)
	$(call install,command -v promtool || command -v apt-get,prometheus)

ROCKSDB_VERSION := 11.8.1

# Links tests with the RocksDB of conda-forge if micromamba can install it. Packages always build their own.
define prebuilt-rocksdb
	prefix=$(CACHE)/rocksdb-$(ROCKSDB_VERSION)
	if [ ! -e "$$prefix/lib/librocksdb.so" ] && command -v micromamba >/dev/null; then
	  micromamba create -q -y -p "$$prefix" -c conda-forge rocksdb=$(ROCKSDB_VERSION) || rm -rf "$$prefix"
	fi
	if [ -e "$$prefix/lib/librocksdb.so" ]; then
	  export ROCKSDB_LIB_DIR=$$(realpath "$$prefix/lib")
	fi
endef

# Install

PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
ROCKSDB ?= yes
$(if $(filter yes no,$(ROCKSDB)),,$(error ROCKSDB must be yes or no))
NO_ROCKSDB := --no-default-features --features raftnoded/cloud

install: $(if $(filter yes,$(ROCKSDB)),setup-rocksdb,setup) ## Install both programs (PREFIX=~/.cargo; ROCKSDB=no is much faster)
	@cargo build --locked --release $(PROGRAMS) $(if $(filter no,$(ROCKSDB)),$(NO_ROCKSDB))
	bin="$(DESTDIR)$(PREFIX:~/%=$(HOME)/%)/bin"
	mkdir -p "$$bin"
	install $(RELEASE)/raftnoded $(RELEASE)/raftctl "$$bin"
	echo "Installed raftnoded and raftctl in $$bin."
	[[ :$$PATH: == *:"$$bin":* ]] || echo "Add that directory to your PATH."

deb: setup-rocksdb ## Build a Debian package
	@env -u ROCKSDB_LIB_DIR cargo build --locked --release $(PROGRAMS)
	raftnoded/packaging/deb.sh $(RELEASE) $(CARGO_TARGET_DIR)/debian

# Demo

DEMO := $(CACHE)/demo
DEMO_BIN := $(CARGO_TARGET_DIR)/demo
DEMO_PEERS := n1=127.0.0.1:7421,n2=127.0.0.1:7431,n3=127.0.0.1:7441

demo: setup demo-stop ## Build quickly, start three members on loopback, store and read a key
	@cargo build --locked --profile demo --no-default-features $(PROGRAMS)
	mkdir -p $(DEMO)
	for i in 1 2 3; do
	  $(DEMO_BIN)/raftnoded --name n$$i --peers $(DEMO_PEERS) --listen 127.0.0.1:74$$((i + 1))0 \
	    --data-dir $(DEMO)/n$$i >$(DEMO)/n$$i.out 2>$(DEMO)/n$$i.log </dev/null &
	  echo $$! >$(DEMO)/n$$i.pid
	done
	ctl() { echo; printf '$$ raftctl'; printf ' %q' "$$@"; echo; $(DEMO_BIN)/raftctl "$$@"; }
	export RAFTCTL_ENDPOINTS=127.0.0.1:7420
	$(DEMO_BIN)/raftctl -q health --wait || { tail -n 5 $(DEMO)/n?.log >&2; exit 1; }
	ctl put default greeting hello
	ctl get default greeting; echo
	ctl status
	echo
	echo "Three members are running; their data and logs are in $(DEMO)."
	echo "This build is not optimized. Measure speed with make bench."
	echo "Type next:"
	echo "  export PATH=$(DEMO_BIN):\$$PATH"
	echo "  export RAFTCTL_ENDPOINTS=127.0.0.1:7420,127.0.0.1:7430,127.0.0.1:7440"
	echo "  raftctl ls default"
	echo "  kill -9 \$$(cat $(DEMO)/n1.pid)     # any of them, the leader too"
	echo "  raftctl put default greeting again && raftctl status"
	echo "  raftctl tui"
	echo "  make demo-stop"

demo-stop: ## Stop the members of the demo; their data stays
	@for pid in $(DEMO)/n?.pid; do
	  # After a reboot, the id may belong to another program.
	  grep -qsx raftnoded "/proc/$$(cat "$$pid" 2>/dev/null)/comm" || { rm -f "$$pid"; continue; }
	  kill "$$(cat "$$pid")" 2>/dev/null || true
	  for _ in $$(seq 100); do kill -0 "$$(cat "$$pid")" 2>/dev/null || break; sleep 0.1; done
	  rm -f "$$pid"
	done

# Tests

CORES := $(shell getconf _NPROCESSORS_ONLN)

# Tests use a build of the whole workspace, with or without RocksDB. The feature `simulation` also gives the
# daemon its failpoints.
CARGO := RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.cargo/test-compiler cargo
WITH_ROCKSDB := --locked --workspace --features tests/simulation
WITHOUT_ROCKSDB := --locked --workspace $(NO_ROCKSDB),tests/simulation

# With test-all among the goals, everything uses one build.
HAS_ROCKSDB := $(filter test-all,$(MAKECMDGOALS))
OPTIMIZED := $(if $(HAS_ROCKSDB),$(WITH_ROCKSDB),$(WITHOUT_ROCKSDB))

# `make test` alone has neither optimization nor cloud storage, and leaves the slow tests to test-all.
QUICK := --locked --workspace --no-default-features --features tests/simulation --profile quick
SKIP_SLOW := $(addprefix --skip ,$(shell grep '^[a-z:_]' tests/slow.txt))
FIRST_TIER := $(if $(HAS_ROCKSDB),$(OPTIMIZED),$(QUICK))

# watched SECONDS: `cargo test`, which names the tests that hang once it has printed nothing for that long.
watched = $(CARGO) test --config "target.'cfg(unix)'.runner = ['$(CURDIR)/.cargo/test-runner', '$(1)']"
TEST := $(call watched,900)

# These ignored tests have their own commands.
SKIP_ON_REQUEST := $(addprefix --skip ,benchmarks:: pictures:: soak:: on_request:: rolling:: patroni:: ::record the_debian_package)

# Cargo repeats the warnings of a finished build. Denying them here lets `make test-one` use the same build.
# The tests of the first tier mostly wait. Those of the second keep a core busy.
test: $(if $(HAS_ROCKSDB),setup-all,setup) ## Check format and lints, and run the first tier of tests (no RocksDB, no root)
	@command -v curl >/dev/null || { echo "please install curl" >&2; exit 1; }
	$(if $(HAS_ROCKSDB),$(prebuilt-rocksdb))
	cargo fmt --all --check
	$(CARGO) build $(FIRST_TIER) --all-targets
	messages=$$($(CARGO) build $(FIRST_TIER) --all-targets --quiet --message-format json)
	[[ $$messages != *'"level":"warning"'* ]] || { echo "please fix the warnings above; try make fix" >&2; exit 1; }
	export RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$(($(CORES) < 6 ? 3 * $(CORES) : 16))}
	$(if $(HAS_ROCKSDB),$(TEST),$(call watched,120)) $(FIRST_TIER) --no-fail-fast $(if $(HAS_ROCKSDB),,-- $(SKIP_SLOW))

test-all: test setup-all previous-release ## Run make test, and add slow tests, RocksDB, fault scenarios and real client libraries
	@.ci/lint-scripts
	cargo fetch --quiet --locked
	.ci/tool cargo-deny --offline --locked check bans licenses sources
	$(prebuilt-rocksdb)
	# This lints the code without RocksDB and the simulation. The benchmarks are built without the simulation, too.
	cargo clippy --locked --workspace $(NO_ROCKSDB) --lib --bins --test tests -- -D warnings
	RUSTDOCFLAGS="-D warnings" cargo doc $(WITH_ROCKSDB) --no-deps --document-private-items
	export RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$(($(CORES) < 8 ? $(CORES) : 8))}
	$(TEST) $(WITH_ROCKSDB) --test tests -- --ignored $(SKIP_ON_REQUEST)
	$(UPGRADE) compatibility::rolling::short
	$(previous-scripts)

test-one: setup ## Run the tests whose names contain NAME, in the tier that they need
	@name=$${NAME:?usage: make test-one NAME=part_of_a_name}
	count() { $(CARGO) test --quiet "$$@" --list "$$name" | awk '/: test$$/ { n++ } END { print n + 0 }'; }
	crate=$$(cd raftnoded; ls -d {base,state,raft}/src/"$${name%%::*}" 2>/dev/null | cut -d / -f 1 || true)
	if [[ $$name != *rocksdb* && $$crate ]]; then
	  # Only one crate is built, with optimization. The other packages give its dependencies their usual features.
	  build=(--locked --lib -p "raftnoded-$$crate" -p tests -p raftctl --features tests/simulation)
	elif [[ $$name == *rocksdb* || $$(count $(QUICK) --test tests -- --ignored $(SKIP_ON_REQUEST)) != 0 ]]; then
	  $(MAKE) --no-print-directory setup-all
	  $(prebuilt-rocksdb)
	  $(CARGO) build $(WITH_ROCKSDB) --bins --examples
	  $(TEST) $(WITH_ROCKSDB) --lib --bins -- "$$name"
	  $(TEST) $(WITH_ROCKSDB) --test tests -- --include-ignored $(SKIP_ON_REQUEST) "$$name"
	  exit
	else
	  build=($(QUICK))
	  [[ $$(count $(QUICK) --tests --) == $$(count $(QUICK) --tests -- $(SKIP_SLOW)) ]] || build=($(WITHOUT_ROCKSDB))
	  $(CARGO) build "$${build[@]}" --bins --examples
	  build+=(--tests)
	fi
	[[ $$(count "$${build[@]}" --) != 0 ]] || { echo "no test has \"$$name\" in its name" >&2; exit 1; }
	$(TEST) "$${build[@]}" -- "$$name"

test-deb: setup-rocksdb ## Install the Debian package into a new Debian system and start it there
	@$(call install,PATH=$$PATH:/usr/sbin; command -v debootstrap && command -v lintian,debootstrap lintian)
	env -u ROCKSDB_LIB_DIR cargo build $(WITH_ROCKSDB) --bins
	cargo test $(WITH_ROCKSDB) --test tests -- --ignored --nocapture the_debian_package

test-patroni: setup-all ## Run PostgreSQL with Patroni, and kill our leader ten times
	@$(prebuilt-rocksdb)
	$(CARGO) build $(WITH_ROCKSDB) --bins
	$(CARGO) test $(WITH_ROCKSDB) --test tests -- --ignored patroni::

PREVIOUS := 5c5e45cb
PREVIOUS_BIN := $(CACHE)/releases/$(PREVIOUS)

# The release gets our profiles and our build directory, so it uses the dependencies that are already built.
# A compiler wrapper builds the release's crates without optimization. Cargo hashes the wrapper's path into their file
# names, and the programs go into another target directory. So Cargo never confuses the two builds.
previous-release: setup-rocksdb ## Build the programs of a release once (PREVIOUS=5c5e45cb)
	@[ ! -d $(PREVIOUS_BIN) ] || exit 0
	git cat-file -e $(PREVIOUS) || { echo "this needs the history: git fetch --unshallow" >&2; exit 1; }
	$(prebuilt-rocksdb)
	source=$(PREVIOUS_BIN).source
	rm -rf "$$source"
	mkdir -p "$$source"
	trap 'rm -rf "$$source"' EXIT
	git archive $(PREVIOUS) | tar -xm -C "$$source"
	git show $(PREVIOUS):Cargo.toml | awk '/^\[/ { skip = /^\[profile/ } !skip' >"$$source/Cargo.toml"
	awk '/^\[/ { keep = /^\[profile/ } keep' Cargo.toml >>"$$source/Cargo.toml"
	rpath=$${ROCKSDB_LIB_DIR:+-Clink-arg=-Wl,-rpath,$$ROCKSDB_LIB_DIR}
	printf '#!/bin/sh\nexec "$$@" -Copt-level=0 %s\n' "$$rpath" >"$$source/unoptimized"
	chmod +x "$$source/unoptimized"
	RUSTC_WORKSPACE_WRAPPER="$$source/unoptimized" CARGO_INCREMENTAL=0 CARGO_BUILD_BUILD_DIR=$(CARGO_TARGET_DIR) \
	  cargo build --locked --workspace --bin raftnoded --bin raftctl \
	  --manifest-path "$$source/Cargo.toml" --target-dir "$$source/target"
	install -D -t "$$source/bin" "$$source"/target/debug/{raftnoded,raftctl}
	mv "$$source/bin" $(PREVIOUS_BIN)

# Runs the tests of upgrades whose names follow.
UPGRADE := RAFTNODE_PROGRAMS=$(PREVIOUS_BIN) $(CARGO) test $(WITH_ROCKSDB) --test tests -- --ignored

# Runs the scripts of the previous release against the new programs. Releases before 0.4 have none.
define previous-scripts
	files=$$(git ls-tree $(PREVIOUS) tests/scripts)
	if [ -n "$$files" ]; then
	  scripts=$$(mktemp -d)
	  trap 'rm -rf "$$scripts"' EXIT
	  git archive $(PREVIOUS):tests/scripts | tar -x -C "$$scripts"
	  RAFTNODE_SCRIPTS=$$scripts $(CARGO) test $(WITH_ROCKSDB) --test tests -- --ignored scripts::on_request::
	fi
endef

test-upgrade: previous-release ## Run the scripts of the previous release, upgrade its clusters under load, and go back (PREVIOUS=5c5e45cb)
	@$(prebuilt-rocksdb)
	$(CARGO) build $(WITH_ROCKSDB) --bins
	$(previous-scripts)
	$(UPGRADE) --nocapture compatibility::rolling::

MINUTES ?= 10

simulate: setup ## Simulate clusters with new seeds on all cores (MINUTES=10), or repeat one (SEED=17, TRACE=1)
	@export SIMULATE_MINUTES=$(MINUTES) $(SEED:%=RAFTNODE_SEED=%) $(TRACE:%=RAFTNODE_TRACE=%) $(BUG:%=RAFTNODE_BUG=%)
	$(CARGO) build $(OPTIMIZED) --bins
	$(CARGO) test --quiet $(OPTIMIZED) --test tests -- --ignored --nocapture on_request::$(if $(SEED),one_seed,new_seeds)

simulate-bugs: setup ## Show that new seeds find each deliberate bug within five minutes (BUG=part_of_a_name)
	@$(CARGO) build $(OPTIMIZED) --bins
	$(BUG:%=SIMULATE_BUGS=%) $(CARGO) test --quiet $(OPTIMIZED) --test tests -- --ignored --nocapture on_request::each_bug

FUZZ_MINUTES ?= 10

# A failing input ends only its own target.
fuzz: setup ## Feed mutated input to every parser (FUZZ_MINUTES=10 in all)
	@targets() { $(CARGO) test --quiet $(OPTIMIZED) --no-fail-fast --lib --bins -- fuzz:: "$$@"; }
	count=$$(targets --list | grep -c ': test$$')
	FUZZ_SECONDS=$$(($(FUZZ_MINUTES) * 60 / count)) targets --nocapture --test-threads 1

SOAK_STORE ?= memory
SOAK_MINUTES ?= 60
SOAK_BUILD := $(if $(filter rocksdb,$(SOAK_STORE)),$(WITH_ROCKSDB),$(WITHOUT_ROCKSDB))

soak: setup-all ## Inject faults at random and check every answer (SOAK_MINUTES=60, SOAK_STORE=memory, SOAK_REPORT=FILE)
	@$(prebuilt-rocksdb)
	$(CARGO) build $(SOAK_BUILD) --bins
	export SOAK_STORE=$(SOAK_STORE) SOAK_MINUTES=$(SOAK_MINUTES) SOAK_REPORT=$(abspath $(SOAK_REPORT))
	$(CARGO) test $(SOAK_BUILD) --test tests -- --ignored --nocapture --test-threads 1 soak::random_faults

fix: setup ## Format, and apply the fixes of clippy
	@cargo clippy $(FIRST_TIER) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

# Benchmarks

BENCHMARK := cargo test --locked --release -p tests -- --ignored --nocapture --test-threads 1

optimized: setup
	@cargo build --locked --release --no-default-features $(PROGRAMS)

# Puts a recent etcd first in PATH, if Debian has one.
define recent-etcd
	[ -d $(CACHE)/etcd ] || tests/benchmarks/etcd.sh $(CACHE)/etcd || echo "using the etcd in PATH" >&2
	export PATH=$(CACHE)/etcd/usr/bin:$$PATH
endef

bench: setup-all ## Compare the throughput with the floor, Redis and etcd (BENCH_SUBJECTS, BENCH_LOADS; see docs/reference/benchmarks.md)
	@$(call install,command -v wrk,wrk)
	$(prebuilt-rocksdb)
	$(recent-etcd)
	cargo build --locked --release $(PROGRAMS)
	cargo build --locked --release -p floor
	BENCH_CHART=$(abspath $(BENCH_CHART)) $(BENCHMARK) benchmarks::throughput:: $(if $(BENCH_SUBJECTS)$(BENCH_LOADS),,benchmarks::etcd:: --skip slow_failover)

bench-etcd: setup-all ## Compare with etcd under etcd clients (BENCH_ONLY=puts, latency, lists, watches or failover; BENCH_SUBJECTS)
	@$(prebuilt-rocksdb)
	$(recent-etcd)
	cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::etcd::$(BENCH_ONLY) $(if $(BENCH_ONLY),,--skip slow_failover)

bench-instructions: setup-all ## Count the instructions and allocations of a request (BENCH_SUBJECTS, BENCH_LOADS, BENCH_PROFILES=FOLDER)
	@$(call install,command -v valgrind,valgrind)
	$(prebuilt-rocksdb)
	cargo build --locked --release $(PROGRAMS)
	BENCH_PROFILES=$(abspath $(BENCH_PROFILES)) $(BENCHMARK) benchmarks::instructions::

bench-failover: optimized ## Measure how long writes pause when the leader changes, compared with etcd
	@$(call install,command -v strace,strace)
	$(recent-etcd)
	$(BENCHMARK) benchmarks::leader:: $(if $(BENCH_SUBJECTS),,benchmarks::etcd::failover:: benchmarks::etcd::slow_failover::)

bench-sick-member: optimized ## Count the locks that a sick member costs, compared with etcd (needs root)
	@$(call install,command -v iptables && command -v ip && command -v strace && command -v redis-cli,iptables iproute2 strace redis-tools)
	$(recent-etcd)
	tests/benchmarks/sick-member.sh $(RELEASE)

bench-dashboard: setup-rocksdb ## Measure what a dashboard costs, and how it copes with a million keys (BENCH_KEYS, BENCH_SUBJECTS)
	@$(prebuilt-rocksdb)
	cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::dashboard::
	cargo test --locked --release --no-default-features -p raftctl -- --ignored --nocapture --test-threads 1 tui::tests::figures

bench-large: setup-rocksdb ## Measure import, memory, restart and the comparison of members with up to 10,000,000 keys (BENCH_ONLY=speed or comparison, BENCH_SUBJECTS=rocksdb, BENCH_KEYS="10000 1000000")
	@cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::large::$(BENCH_ONLY)

bench-history: setup-rocksdb ## Measure what a history costs, and the undo of a million deletes (BENCH_ONLY=memory or undo, BENCH_KEYS, BENCH_SUBJECTS)
	@$(prebuilt-rocksdb)
	cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::history::$(BENCH_ONLY)

bench-repair: setup-rocksdb ## Measure how long a damaged member with a million keys takes to heal (BENCH_KEYS, BENCH_SUBJECTS)
	@$(prebuilt-rocksdb)
	cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::repair::

bench-collections: setup-rocksdb ## Compare collections and scripts with Redis, age a queue, and fill caches and bitmaps (BENCH_ONLY=caches)
	@$(prebuilt-rocksdb)
	cargo build --locked --release $(PROGRAMS)
	$(BENCHMARK) benchmarks::collections::$(BENCH_ONLY)

reference: setup ## Update the pages on commands, settings and problems from the programs
	@WRITE_REFERENCE=1 $(MAKE) --no-print-directory test-one NAME=cli::docs::reference

screenshots: optimized ## Update the pictures of the README with the real program
	@cargo test --locked --release -p tests -- --ignored --nocapture cli::pictures::
