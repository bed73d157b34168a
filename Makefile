# Commands for contributors. They need Rust, a C compiler and fuse3. The demo installs what is missing, or names it.

# Build that the demo uses: release or debug. debug is built much sooner, and `make test` reuses it.
PROFILE ?= debug
# Mounted directory in which `make bench` runs.
BENCH_DIR ?= target/demo/mnt
# What `make bench-peers` compares, and its options (default: everything): PARTS="everyday --distance-us 250".
PARTS ?=
# Hours that `make jepsen` runs (default 2), and after which `make soak` begins nothing new.
HOURS ?=
# `make test` runs only the tests with this text in their names.
ONLY =
# Number of simulations that `make sim` runs, and the first seed.
SEEDS ?= 1000
FROM ?= 1

.PHONY: help install package dist ci demo demo-stop jepsen unit test slow soak verify semver fix docs manual bench bench-peers sim clean-test

help:
	@echo 'make demo        three nodes, a volume and a mount under target/demo, and a short tour'
	@echo 'make demo-stop   leaves nothing of it behind'
	@echo 'make install     builds and installs the programs and units; without root: PREFIX=~/.local'
	@echo 'make package     a Debian package of the programs, with their units'
	@echo 'make dist        the files of a release in target/dist-files: tar, deb, rpm, wheel, chart'
	@echo 'make unit        the unit tests; needs neither root nor a mount'
	@echo 'make test [ONLY=TEXT]  rules, POSIX, failover, locks, backups and the simulation, on the demo'"'"'s build'
	@echo 'make ci          the gate: installs packages on Debian 12, runs make test and then all other tests (root)'
	@echo 'make slow        the Rust tests that are too slow for the gate (root)'
	@echo 'make soak [HOURS=N]  everything at full size, beside your work (root)'
	@echo 'make verify      formatting, clippy, tidy, ruff and mypy; writes nothing'
	@echo 'make semver      fails if the crate holdfast-volume breaks a program of the last release'
	@echo 'make fix         formats, and applies what clippy can fix by itself'
	@echo 'make docs        renders the manual, with search, in target/docs'
	@echo 'make manual      writes the generated tables of docs/reference, and checks all links'
	@echo 'make bench       benchmarks of the demo'"'"'s mount and cluster'
	@echo 'make bench-peers most tables of docs/reference/benchmarks.md, beside five other filesystems: 90 minutes (root)'
	@echo 'make sim SEEDS=N  N runs of the simulation, from seed FROM on'
	@echo 'make jepsen HOURS=2  all workloads under all faults (root)'
	@echo 'make clean-test  what killed tests left behind'

install:
	@PREFIX='$(PREFIX)' deploy/install.sh

package:
	@deploy/package.sh

dist:
	@deploy/dist/build.sh

ci:
	@.ci/run

demo:
	@PROFILE=$(PROFILE) deploy/demo.sh start

demo-stop:
	@deploy/demo.sh stop

unit:
	cargo test --workspace --lib --bin holdfast

test:
	@tests/run/quick.sh '$(ONLY)'

slow:
	@tests/run/install.sh
	@tests/run/slow.sh

soak:
	@HOURS=$(HOURS) tests/run/soak.sh

verify:
	cargo fmt --all --check
	cargo clippy --workspace --all-targets -- -D warnings
	cargo test --workspace --test repo tidy
	tests/run/python.sh

semver:
	@tests/semver/check.sh

fix:
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

docs:
	@deploy/docs.sh

manual:
	cargo build --workspace --bins
	HOLDFAST_WRITE_DOCS=1 cargo test --workspace --test cluster juicefs_names
	HOLDFAST_WRITE_DOCS=1 cargo test --workspace --test repo manual

# The target's own value also counts for the demo that it starts.
bench: PROFILE = release

bench: demo
	. target/demo/env && holdfast bench-meta && holdfast bench $(BENCH_DIR)

# HOLDFAST_BIN_DIR=DIR measures the programs in DIR, and builds none.
bench-peers:
ifndef HOLDFAST_BIN_DIR
	@deploy/demo.sh prepare
	cargo build --release -p holdfast-metad -p holdfast-client -p holdfast-gateway --features jemalloc \
		--bin metad --bin holdfast --bin holdfast-gateway
	cargo build --release --workspace --example s3_server --example distance --example far_store
endif
	tests/bench/peers.py $(PARTS)

# Needs root. Histories and reports are in target/jepsen.
jepsen:
	cargo build --workspace --bins
	target/debug/jepsen matrix --hours $(or $(HOURS),2)

# Optimisation level 1 halves the time of a run, but needs a separate build.
sim:
	HOLDFAST_SIM_SEEDS=$(SEEDS) HOLDFAST_SIM_FROM=$(FROM) CARGO_PROFILE_DEV_OPT_LEVEL=1 \
		cargo test --workspace --test sim no_seed -- --test-threads 1 --nocapture

clean-test:
	@tests/run/clean.sh
