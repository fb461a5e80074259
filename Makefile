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
NEXTEST := dev/scripts/nextest.sh

# Filters for cargo-nextest. These tests need the programs of `make peers`.
PEER_TESTS := test(/^dns::.*(nginx_follows_instances_by_itself|go_resolves|coredns_forwards)/) \
	| test(/^routes::.+::(peer_|newest_|envoy_checks_|a_browser_logs_in_|traefik_gives_|both_providers_|the_layout_passes_on_)/)
# These repeat another test for longer, in `make torture`.
SOAK_TESTS := test(beside_bad_ones_for_long) | test(routes::reloads::five_hundred_) | test(examples::twenty_engine_restarts_)
# They need the program of that release.
RELEASED_FLEET_TESTS := (test(::a_released_fleet_) - test(fleet::kept::)) | test(packaging::upgrade::)
# They need the optimised binary.
IMAGE_TESTS := test(packaging::published::)
# They need the cluster of dev/scripts/kubernetes.sh.
KUBERNETES_TESTS := (binary(=all) & test(/^kubernetes::/))
# The ignored tests that `make long` leaves out. `packaging::demo::program` is a program that other tests start, and the
# last one needs Go.
NOT_LONG := $(PEER_TESTS) | $(SOAK_TESTS) | $(RELEASED_FLEET_TESTS) | $(IMAGE_TESTS) | $(KUBERNETES_TESTS) | test(random::a_fleet) \
	| test(=packaging::demo::program) | (package(gotemplate) & test(differential::))
# The random test of a fleet applies these faults to real members too, and the simulator checks their histories. So .ci/run
# leaves them to `make store-faults`.
STORE_FAULTS := test(/^cluster::faults::(members_|links_|a_member_)/)
# They run in `make exotic` instead of .ci/run.
EXOTIC_TESTS := $(shell sed -n 's/^\([a-z][^ ]*\).*/test(=\1) |/p' tests/exotic.txt) none()

# The main job on an engine: the README's examples, routes and links over several hosts, and `muster deploy`.
ENGINE_TESTS := ^(hosts::readme|grants::containers|deploy)::
# The suites in which Podman 4.3 can take the place of the machine's engine.
PODMAN_TESTS := guides::quickstart:: registrator:: routes::held:: routes::policies:: routes::renames::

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
	@$(NEXTEST) --check
	@$(DEPS) test-all
	@$(PHASE) "all tests" $(NEXTEST) $(FILTER)

.PHONY: verify
verify: lint test-all ## run `make lint`, then `make test-all`

.PHONY: deps
deps: ## install all that continuous integration uses
	@$(DEPS) ci

## Style

.PHONY: style
style: ## check formatting, shell scripts and the web page; compiles nothing
	@$(DEPS) lint
	@$(PHASE) formatting cargo fmt --all --check
	@$(PHASE) "scripts and web page" dev/scripts/lint.sh

.PHONY: lint
lint: style ## run `make style`, then clippy
	@$(DEPS) build
	@$(PHASE) clippy cargo clippy --workspace --all-targets -- -D warnings

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all

.PHONY: fix
fix: ## apply clippy's fixes, then format
	@$(DEPS) build
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

## More tests

.PHONY: long
long: ## run the long end-to-end tests: faults, load, the package, the demo
	@$(DEPS) long
	@$(NEXTEST) --test all --run-ignored only -E 'not ($(NOT_LONG))'

.PHONY: engine
engine: ## run the main job on Docker 28 or newer
	@$(DEPS) engine
	MUSTER_TEST_ENGINE=$(or $(MUSTER_TEST_ENGINE),current) $(NEXTEST) --test all --run-ignored all -E 'test(/$(ENGINE_TESTS)/)'

# For .ci/run: what `make test-all long engine` adds to `make test`, in one schedule and each test once.
.PHONY: test-rest
test-rest: deps ## run the tests of .ci/run that `make test` leaves out
	@MUSTER_TESTS_ON_CURRENT='$(ENGINE_TESTS)' $(PHASE) "the other tests" $(NEXTEST) --profile ci --run-ignored all \
		-E 'not ($(NOT_LONG) | $(STORE_FAULTS) | $(EXOTIC_TESTS) | ($(shell dev/scripts/test.sh --filter)))' $(FILTER)

.PHONY: exotic
exotic: deps ## run the exotic cases and variations that .ci/run leaves out
	@MUSTER_TESTS_ON_CURRENT='$(ENGINE_TESTS)' $(PHASE) "exotic cases" $(NEXTEST) --test all --run-ignored all -E '$(EXOTIC_TESTS)' $(FILTER)

.PHONY: store-faults
store-faults: ## run the store's six fault scenarios on real members; `make long` has them too
	@$(DEPS) end-to-end
	@$(PHASE) "the store's fault scenarios" $(NEXTEST) --test all --run-ignored all -E '$(STORE_FAULTS)'

.PHONY: newcomer
newcomer: ## run `make demo` and `make test` on a new Debian 12 and 13
	@$(DEPS) newcomer
	for suite in $(or $(SUITES),bookworm trixie); do for user in root sudo; do dev/scripts/newcomer.sh $$suite $$user; done; done

# With more tests at once, Podman can take longer to describe itself than muster waits.
.PHONY: podman
podman: ## test the quickstart, registration and routes on Podman
	@$(DEPS) end-to-end podman
	MUSTER_TEST_ENGINE=podman $(NEXTEST) --test all --test-threads 3 -- --skip registrator::engine:: $(PODMAN_TESTS)

.PHONY: peers
peers: ## test with Traefik, Envoy, CoreDNS and others; needs micromamba and Go
	@$(DEPS) end-to-end chromium pebble pip dnsmasq
	dev/scripts/peers.sh
	$(NEXTEST) --test all --run-ignored only -E '$(PEER_TESTS)'

# The cluster has no network, and its images need the binary. So the build comes first.
.PHONY: kubernetes
kubernetes: ## test the manifests and their guide on a real cluster; needs micromamba
	@$(DEPS) kubernetes
	$(NEXTEST) --test all --no-run
	dev/scripts/no-leftovers.sh dev/scripts/kubernetes.sh $(NEXTEST) --test all --run-ignored only --no-capture -E '$(KUBERNETES_TESTS)' $(FILTER)

.PHONY: systems
systems: ## run the packaged program on Debian 11 and 13 (MUSTER=PROGRAM, SUITES=sid)
	@$(DEPS) build git debootstrap debian-keys pebble dnsmasq ip busybox openssl curl
	@dev/scripts/systems.sh $(SUITES)

.PHONY: arm64
arm64: ## build for arm64, and test the disk formats and a route under qemu
	@$(DEPS) arm64
	dev/scripts/arm64.sh

# Selects muster's features too, so that the build of the tests is reused.
.PHONY: simulate
simulate: ## simulate faults of stores, fleets and proxies (SEEDS=100)
	@$(DEPS) build
	cargo build --quiet -p muster -p sim --bin simulate
	target/debug/simulate --seeds $(or $(SEEDS),100)
	target/debug/simulate --fleet --seeds $(or $(SEEDS),100)
	target/debug/simulate --proxies --seeds $(or $(SEEDS),100)

.PHONY: random
random: ## run seeded operations and faults on a real fleet (SEED=1, MINUTES=10)
	@$(DEPS) end-to-end compose projects pebble
	$(WITH_DOCKER) cargo test --test all random::a_fleet -- --ignored --nocapture

.PHONY: torture
torture: long ## run every test of faults at length (MINUTES=10 for each scenario)
	$(MAKE) --no-print-directory simulate SEEDS=600
	$(NEXTEST) --test all --run-ignored only -E '$(SOAK_TESTS)'
	DIFFERENTIAL_SEEDS=0..200 cargo test --test all store::differential:: -- --include-ignored
	DRILL_SECONDS=120 $(WITH_DOCKER) cargo test --test all hosts::drills:: -- --include-ignored --nocapture
	cargo build --release --quiet -p muster
	$(MAKE) --no-print-directory random PROGRAM=target/release/muster MINUTES=60 SEED=$(or $(SEED),$$RANDOM)
	FAULT_MINUTES=$(or $(MINUTES),10) cargo test --release --test all cluster::faults:: -- --include-ignored --nocapture

.PHONY: fuzz
fuzz: ## fuzz the parsers of external input (MINUTES=60 for each)
	@$(DEPS) build g++
	dev/scripts/fuzz.sh run $(or $(MINUTES),60)

.PHONY: fuzz-keep
fuzz-keep: ## merge the fuzzer's new inputs into dev/fuzz/corpus
	dev/scripts/fuzz.sh keep

## Earlier releases

.PHONY: compatible
compatible: ## run the releases' tests against this program (FROM=0.6, FILTER=confd::)
	@$(DEPS) test-all long
	$(WITH_DOCKER) dev/scripts/compatible.sh $(or $(FROM),all) $(FILTER)

.PHONY: upgrade
upgrade: ## upgrade and downgrade three store members under load (FROM=42a8863)
	@$(DEPS) end-to-end
	program=$$(dev/scripts/earlier.sh $(FROM)) && MUSTER_EARLIER=$$program cargo test --test all cluster::faults::versions -- --include-ignored --nocapture

# MUSTER_EARLIER names that release's program, if it is built.
.PHONY: upgrade-fleet
upgrade-fleet: ## upgrade a fleet of version 0.6 host by host, under requests
	@$(DEPS) end-to-end systemd
	program=$${MUSTER_EARLIER:-$$(dev/scripts/earlier.sh 0.6)} && MUSTER_EARLIER=$$program $(NEXTEST) --test all --run-ignored only --no-capture -E '$(RELEASED_FLEET_TESTS)'

## Benchmarks

# Measures the program as it is published, unless MUSTER names another.
BENCH := program=$(or $(MUSTER),$$(dev/scripts/dist.sh)) && cargo run --profile profiling -p bench -- --muster "$$program" \
	--etcd $(or $(ETCD),$(CACHE)/etcd-3.5.1/etcd) --json dev/bench/benchmarks.json

.PHONY: bench
bench: ## compare the store with etcd (ETCD=PROGRAM); updates the benchmark page
	@$(DEPS) end-to-end
	$(BENCH) --document docs/reference/benchmarks.md

.PHONY: failover
failover: ## measure the write outage after a leader's failure, beside etcd's
	@$(DEPS) build etcd
	$(BENCH) --rounds 20 --case failover $(addprefix --case failover-,five tls load silent agents) --case handover --document docs/reference/benchmarks.md

.PHONY: bench-proxies
bench-proxies: ## compare `up --proxy` with Traefik and Caddy
	@$(DEPS) end-to-end pebble pip h2load socat
	dev/scripts/peers.sh
	$(BENCH) --rounds 3 --seconds 2 $(addprefix --case proxy-,http https post large handshake hop hop-post hop-large hop-closing hop-far hop-far-large routes change certificate)
	$(BENCH) --rounds 1 --case proxy-hop-memory --case proxy-names --case proxy-sockets-9k --case proxy-sockets-10k --document docs/reference/benchmarks.md

.PHONY: bench-templates
bench-templates: ## compare confd with consul-template (CONSUL_TEMPLATE=PROGRAM)
	@$(DEPS) end-to-end consul
	$(BENCH) --rounds 3 --consul-template $(or $(CONSUL_TEMPLATE),consul-template) $(addprefix --case template-,200 2k 20k haproxy) --document docs/reference/benchmarks.md

.PHONY: bench-fleet
bench-fleet: ## measure a join beside Docker Swarm's, a fleet of 50 hosts, and growth
	@$(DEPS) end-to-end
	$(BENCH) --rounds 3 --case fleet-join
	$(BENCH) --rounds 1 --case fleet-member --case fleet-3
	$(BENCH) --rounds 1 $(addprefix --case growth-,2 200 2k 20k) --document docs/reference/scale.md

.PHONY: instructions
instructions: ## compare the instruction counts of the hot paths (KEEP=1: record them)
	@$(DEPS) build valgrind
	cargo run --profile profiling -p instructions -- $(if $(KEEP),--keep)

## Releases and the manual

.PHONY: release-check
release-check: ## run all checks before a release, beyond those of .ci/run
	$(MAKE) --no-print-directory --keep-going --jobs 1 advisories exotic store-faults compatible upgrade-fleet peers kubernetes systems arm64 release check-images

# The test runs both image targets. It builds on a base made of this machine's files, and may have no network.
.PHONY: check-images
check-images: ## build both images on two engines, and serve through deploy/compose
	@$(DEPS) engine systemd
	dev/scripts/dist.sh
	dev/scripts/sbom.sh >/dev/null
	for engine in machine current; do MUSTER_TEST_ENGINE=$$engine $(NEXTEST) --test all --run-ignored only --no-capture -E '$(IMAGE_TESTS)'; done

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

.PHONY: licences
licences: ## check the licences and sources of the dependencies (deny.toml)
	@$(DEPS) deny
	@$(PHASE) "licences and sources" $(CACHE)/bin/cargo-deny --workspace --locked check licenses sources

.PHONY: advisories
advisories: ## check the dependencies for known vulnerabilities (offline: ADVISORY_DB=CLONE)
	@$(DEPS) deny git
	@dev/scripts/advisories.sh "$(ADVISORY_DB)"

.PHONY: reproduce
reproduce: ## rebuild the release in a second clone, and compare the checksums
	dev/scripts/reproduce.sh

.PHONY: book
book: ## build the manual as a book: target/book/index.html
	@$(DEPS) build mdbook
	cargo build -p muster
	$(CACHE)/clients/mdbook/bin/mdbook build

.PHONY: screenshots
screenshots: ## take the manual's pictures of the web page: docs/images/
	@$(DEPS) demo docker chromium curl
	cargo build -p muster -p demo-web
	$(WITH_DOCKER) dev/scripts/screenshots.sh target/debug/muster target/debug/demo-web
