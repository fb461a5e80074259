# `make help` lists the targets. Needs a Rust toolchain (rustup); each target installs the rest of what it uses.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
export PATH := $(HOME)/.cargo/bin:$(PATH):/usr/local/sbin:/usr/sbin:/sbin

# Applies a new membership in the group `docker` without a new login.
WITH_DOCKER := dev/scripts/with-docker.sh

# Prints how long a step took.
PHASE := dev/scripts/phase.sh

# Where dev/scripts/deps.sh installs programs that the distribution lacks.
CACHE := $(or $(MUSTER_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/muster)

DEPS := dev/scripts/deps.sh
# Runs tiers of .config/nextest.toml, which decides when a test runs.
RUN_TIERS := dev/scripts/tier.sh

## Everyday

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} /^[a-z0-9-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' Makefile

.PHONY: demo
demo: ## run the demo on this machine (ONCE=1: run all steps and exit)
	@dev/scripts/demo.sh $(if $(filter-out 0,$(ONCE)),--once)

.PHONY: build
build: ## build the optimised binary: target/release/muster
	@$(DEPS) build
	cargo build --release -p muster

.PHONY: quick
quick: ## run the unit tests, which need no engine or proxy
	@$(DEPS) build openssl
	@dev/scripts/test.sh --quick

.PHONY: test
test: ## run the unit tests, a short simulation and the main job end to end
	@$(DEPS) test
	@$(WITH_DOCKER) dev/scripts/test.sh

.PHONY: test-all
test-all: ## also test with etcd's clients, other backends and a browser; installs much
	@$(RUN_TIERS) 'quick main default' $(FILTER)

.PHONY: deps
deps: ## install all that continuous integration uses
	@$(DEPS) ci

.PHONY: lint
lint: ## check formatting, scripts, the web UI, the licences and the tiers; run clippy
	@$(DEPS) build lint nextest
	@$(PHASE) "formatting, scripts and licences" dev/scripts/lint.sh
	@$(PHASE) clippy cargo clippy --workspace --all-targets -- -D warnings
	@$(PHASE) "the tiers" dev/scripts/check-tiers.py

.PHONY: fix
fix: ## apply clippy's fixes, then format
	@$(DEPS) build
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

## More tests

.PHONY: tier
tier: ## run tiers of .config/nextest.toml (TIER='long exotic', FILTER=deploy::)
	@$(RUN_TIERS) '$(TIER)' $(FILTER)

.PHONY: upgrade-fleet
upgrade-fleet: ## upgrade a fleet and a store of the last release under load (FROM=COMMIT)
	@$(RUN_TIERS) 'upgrade repeat-upgrade' $(FILTER)

# The simulator's build selects muster's features too, so that the build of the tests is reused.
.PHONY: torture
torture: ## run every test of faults at length (MINUTES=10 for each scenario)
	$(RUN_TIERS) 'long exotic store-faults'
	cargo build --quiet -p muster -p sim --bin simulate
	for world in '' --fleet --proxies; do target/debug/simulate $$world --seeds 600; done
	$(RUN_TIERS) soak
	DIFFERENTIAL_SEEDS=0..200 DRILL_SECONDS=120 $(RUN_TIERS) repeat-longer --no-capture
	cargo build --release --quiet -p muster
	PROGRAM=target/release/muster MINUTES=60 SEED=$(or $(SEED),$$RANDOM) $(RUN_TIERS) random
	FAULT_MINUTES=$(or $(MINUTES),10) $(RUN_TIERS) repeat-faults --release --test all --success-output final

.PHONY: fuzz
fuzz: ## fuzz the parsers of external input (MINUTES=60 for each)
	@$(DEPS) build g++
	dev/scripts/fuzz.sh run $(or $(MINUTES),60)

.PHONY: newcomer
newcomer: ## run `make demo` and `make test` on a new Debian 12 and 13
	@$(DEPS) newcomer
	for suite in $(or $(SUITES),bookworm trixie); do for user in root sudo; do dev/scripts/newcomer.sh $$suite $$user; done; done

.PHONY: systems
systems: ## run the packaged program on Debian 11 and 13 (MUSTER=PROGRAM, SUITES=sid)
	@$(DEPS) build git debootstrap debian-keys pebble dnsmasq ip busybox openssl curl
	@dev/scripts/systems.sh $(SUITES)

.PHONY: arm64
arm64: ## build for arm64, and test the disk formats and a route under qemu
	@$(DEPS) arm64
	dev/scripts/arm64.sh

## Benchmarks

.PHONY: bench
bench: ## measure, and update the manual (SET=store|failover|proxies|templates|fleet)
	@dev/scripts/bench.sh $(or $(SET),store)

.PHONY: instructions
instructions: ## compare the instruction counts of the hot paths (KEEP=1: record them)
	@$(DEPS) build valgrind
	cargo run --profile profiling -p instructions -- $(if $(KEEP),--keep)

## Releases and the manual

.PHONY: release-check
release-check: ## run all checks before a release, beyond those of .ci/run
	status=0; for check in advisories 'tier TIER=exotic' 'tier TIER=store-faults' upgrade-fleet 'tier TIER=peers' 'tier TIER=kubernetes' \
		systems arm64 release 'tier TIER=images' 'tier TIER=images MUSTER_TEST_ENGINE=current'; do \
		$(MAKE) --no-print-directory $$check || status=1; done; exit $$status

.PHONY: release
release: ## build archives, package, SBOM and checksums: target/release-<version>/
	@$(DEPS) build git
	dev/scripts/release.sh

.PHONY: package
package: ## build the Debian package: target/package/
	@$(DEPS) build git
	dev/scripts/package.sh

.PHONY: image
image: ## build the image muster:latest from scratch
	@$(DEPS) build docker
	$(WITH_DOCKER) dev/scripts/image.sh

.PHONY: image-nginx
image-nginx: ## build the image muster:nginx for `up --proxy` (BASE=nginx:stable)
	@$(DEPS) build docker
	$(WITH_DOCKER) dev/scripts/image.sh --base $(or $(BASE),nginx:stable)

.PHONY: advisories
advisories: ## check the dependencies for known vulnerabilities (offline: ADVISORY_DB=CLONE)
	@$(DEPS) deny git
	@dev/scripts/advisories.sh "$(ADVISORY_DB)"

.PHONY: book
book: ## build the manual as a book: target/book/index.html
	@$(DEPS) build mdbook
	cargo build -p muster
	$(CACHE)/clients/mdbook/bin/mdbook build
