# The short way to everything; `make help` lists it. Needs a Rust toolchain (rustup); `make deps` gets the rest.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
export PATH := $(HOME)/.cargo/bin:$(PATH):/usr/local/sbin:/usr/sbin:/sbin

# Gives the right to use the Docker engine to somebody who was added to its group a moment ago.
WITH_DOCKER := scripts/with-docker.sh

# Says how long a step took.
PHASE := scripts/phase.sh

# Where scripts/deps.sh puts what no package of the distribution has.
CACHE := $(or $(MUSTER_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/muster)

# Figures are kept of programs that are optimised across crates, as those given away are.
MEASURED := CARGO_PROFILE_RELEASE_LTO=thin

## Everyday

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} /^[a-z-]+:.*## /{printf "  make %-10s %s\n", $$1, $$2}' Makefile

.PHONY: demo
demo: ## the whole loop on this machine: containers, registry, nginx on a free port from 8080 (ONCE=1: run through and exit)
	@scripts/demo.sh $(if $(filter-out 0,$(ONCE)),--once)

.PHONY: test
test: deps ## all tests, end-to-end ones included (real Docker engine, nginx, etcdctl)
	@$(PHASE) "building the tests" cargo test --workspace --no-run
	@$(PHASE) "simulated worlds" $(MAKE) --no-print-directory simulate
	$(WITH_DOCKER) cargo test --workspace --no-fail-fast

.PHONY: style
style: deps ## formatting, shell scripts and the web page; changes nothing, compiles nothing
	@$(PHASE) formatting cargo fmt --all --check
	@$(PHASE) "scripts and web page" scripts/lint.sh

.PHONY: lint
lint: style ## the same, and clippy with warnings denied
	@$(PHASE) clippy cargo clippy --workspace --all-targets -- -D warnings

.PHONY: verify
verify: lint test ## the gate, changes nothing: `make lint`, then `make test`

.PHONY: fix
fix: deps ## apply what clippy can repair, then format
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

## To give away

.PHONY: image
image: ## the image muster:latest, from scratch, with an inventory; under 25 MiB
	@scripts/deps.sh --for demo
	$(WITH_DOCKER) scripts/image.sh

.PHONY: package
package: ## a Debian package with units, templates, guides and manual pages: target/package/
	@scripts/deps.sh --for build
	scripts/package.sh

.PHONY: release
release: ## archives, package, inventory and checksums of this version: target/release-<version>/
	@scripts/deps.sh --for build
	scripts/release.sh

.PHONY: reproduce
reproduce: ## make the release again, from a clone elsewhere, and compare its bytes with the first; half an hour
	scripts/reproduce.sh

## Parts

.PHONY: deps
deps: ## install what is missing on Debian or Ubuntu (protoc, Docker engine, nginx, haproxy, etcd to test with, …)
	@scripts/deps.sh

.PHONY: build
build: ## the muster binary, optimised: target/release/muster
	@scripts/deps.sh --for build
	cargo build --release -p muster

.PHONY: book
book: deps ## the guides as a book: target/book/index.html
	$(CACHE)/clients/mdbook/bin/mdbook build

# With muster's features, so that nothing is built that the tests do not need.
.PHONY: simulate
simulate: ## the store in 100 simulated worlds that try to break it (more: SEEDS=600, or target/debug/simulate --minutes 60)
	cargo build --quiet -p muster -p store-sim --bin simulate
	target/debug/simulate --seeds $(or $(SEEDS),100)

.PHONY: fuzz
fuzz: deps ## what comes in from outside, fuzzed (MINUTES=60 for each target, side by side)
	scripts/fuzz.sh run $(or $(MINUTES),60)

.PHONY: fuzz-keep
fuzz-keep: ## merge what the fuzzer has learnt into fuzz/corpus
	scripts/fuzz.sh keep

.PHONY: torture
torture: deps ## 600 simulated worlds, 200 sequences beside etcd, lintian; then three real members killed, paused, cut off and filled up for MINUTES=10 per scenario, two at a time
	$(MAKE) --no-print-directory simulate SEEDS=600
	DIFFERENTIAL_SEEDS=0..200 cargo test --test all -- --include-ignored differential:: lintian
	cargo build --release --quiet -p muster
	FAULT_MINUTES=$(or $(MINUTES),10) cargo test --release --test all faults:: -- --nocapture

.PHONY: peers
peers: deps ## tests with Traefik, nginx 1.31, CoreDNS, systemd-resolved and Go's resolver; needs micromamba and Go
	scripts/peers.sh
	cargo test --test all -- --ignored dns:: routes::

.PHONY: upgrade
upgrade: deps ## three members go from an earlier commit or release to this one and back, under load (FROM=42a8863)
	program=$$(scripts/earlier.sh $(FROM)) && MUSTER_EARLIER=$$program cargo test --test all faults::versions -- --nocapture

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all

.PHONY: failover
failover: deps ## how long nobody can write when a leader goes away, beside etcd, about six minutes; writes docs/failover.md
	$(MEASURED) cargo build --release -p muster -p bench
	target/release/bench --muster target/release/muster --case failover --case handover --rounds 6 --document docs/failover.md

.PHONY: bench
bench: deps ## side by side with etcd, about ten minutes; writes docs/benchmarks.md
	$(MEASURED) cargo build --release -p muster -p bench
	target/release/bench --muster target/release/muster --json docs/benchmarks.json --document docs/benchmarks.md

.PHONY: instructions
instructions: deps ## instructions of the hot paths beside those kept in docs/instructions.json, about five minutes with the build
	$(MEASURED) cargo build --release -p instructions
	target/release/instructions
