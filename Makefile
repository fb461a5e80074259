# `make help` lists the targets. Needs a Rust toolchain (rustup); `make deps` gets the rest.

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

# The ignored tests below these paths need the programs of `make peers`.
PEER_TESTS := dns:: routes::acme::peer routes::auth:: routes::https::peer routes::login_service:: routes::neighbours::peer routes::life_cycle::newest routes::options::peer routes::requests:: routes::traffic::peer routes::traefik::

# These repeat a test of `make test` for longer, in `make torture`.
SOAK_TESTS := store::bad_input::neighbours:: routes::reloads::
# They need the program of that release.
RELEASED_FLEET_TESTS := ::a_released_fleet_ packaging::upgrade::

# The main job on an engine: the README's examples, routes and links over several hosts, and `muster deploy`.
ENGINE_TESTS := hosts::readme:: grants::containers:: deploy::
# `make test long engine` runs each test once.
ELSEWHERE := $(if $(filter engine,$(MAKECMDGOALS)),$(addprefix --skip ,$(ENGINE_TESTS)))
# The suites in which Podman 4.3 can take the place of the machine's engine.
PODMAN_TESTS := guides::quickstart:: registrator:: routes::held:: routes::policies:: routes::renames::

QUICK_SUITES := --workspace --lib --bins --test tidy --test templates --test gotemplates
# The tests of those suites that need root or a program from `make deps`. `make test` runs them.
TOOL_TESTS := ::contract_tests:: redis::certificates:: mode_and_owner_are_kept counts_if_nginx_loads_it \
	_accepts_every_case dnsmasq_answers pgbouncer_comes_up text_of_labels_becomes_no_syntax

## Everyday

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} /^[a-z-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' Makefile

.PHONY: demo
demo: ## run the demo on this machine (ONCE=1: run all steps and exit)
	@dev/scripts/demo.sh $(if $(filter-out 0,$(ONCE)),--once)

.PHONY: build
build: ## build the optimised binary: target/release/muster
	@dev/scripts/deps.sh --for build
	cargo build --release -p muster

.PHONY: deps
deps: ## install missing dependencies on Debian or Ubuntu
	@dev/scripts/deps.sh

.PHONY: quick
quick: ## run the tests that need neither Docker nor root
	@dev/scripts/deps.sh --for build
	@$(PHASE) "building the tests" cargo test $(QUICK_SUITES) --no-run
	@$(PHASE) "quick tests" cargo test $(QUICK_SUITES) --no-fail-fast --quiet -- $(addprefix --skip ,$(TOOL_TESTS))

.PHONY: test
test: deps ## run the tests, also the end-to-end ones
	@$(PHASE) "building the tests" cargo test --workspace --no-run
	@$(WITH_DOCKER) dev/scripts/test.sh $(ELSEWHERE)

.PHONY: verify
verify: lint test ## run `make lint`, then `make test`

## Style

.PHONY: style
style: deps ## check formatting, shell scripts and the web page; compiles nothing
	@$(PHASE) formatting cargo fmt --all --check
	@$(PHASE) "scripts and web page" dev/scripts/lint.sh

.PHONY: lint
lint: style ## run `make style`, then clippy
	@$(PHASE) clippy cargo clippy --workspace --all-targets -- -D warnings

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all

.PHONY: fix
fix: deps ## apply clippy's fixes, then format
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

## More tests

# `packaging::demo::program` is no test, but a program that other tests start. SKIP names further tests to leave out.
.PHONY: long
long: deps ## run the long end-to-end tests: faults, load, the package, the demo
	$(WITH_DOCKER) cargo test --test all -- --ignored $(ELSEWHERE) $(addprefix --skip ,$(SKIP) $(PEER_TESTS) $(SOAK_TESTS) $(RELEASED_FLEET_TESTS) random::a_fleet packaging::demo::program)

.PHONY: engine
engine: deps ## run the main job on Docker 28 or newer
	MUSTER_TEST_ENGINE=$(or $(MUSTER_TEST_ENGINE),current) $(WITH_DOCKER) $(PHASE) "the main job on an engine" cargo test --test all -- --include-ignored $(ENGINE_TESTS)

# With more tests at once, Podman can take longer to describe itself than muster waits.
.PHONY: podman
podman: deps ## test the quickstart, registration and routes on Podman
	MUSTER_TEST_ENGINE=podman cargo test --test all -- --test-threads 3 --skip registrator::engine:: $(PODMAN_TESTS)

.PHONY: peers
peers: deps ## test with Traefik, Envoy, CoreDNS and others; needs micromamba and Go
	dev/scripts/peers.sh
	cargo test --test all -- --ignored $(PEER_TESTS)

.PHONY: systems
systems: deps ## run the packaged program on Debian 11 and 13 (MUSTER=PROGRAM, SUITES=sid)
	@dev/scripts/systems.sh $(SUITES)

.PHONY: arm64
arm64: ## build for arm64, and test the disk formats and a route under qemu
	@dev/scripts/deps.sh --for arm64
	dev/scripts/arm64.sh

# Selects muster's features too, so that the build of the tests is reused.
.PHONY: simulate
simulate: ## simulate faults of stores and fleets (SEEDS=100)
	cargo build --quiet -p muster -p sim --bin simulate
	target/debug/simulate --seeds $(or $(SEEDS),100)
	target/debug/simulate --fleet --seeds $(or $(SEEDS),100)

.PHONY: random
random: deps ## run seeded operations and faults on a real fleet (SEED=1, MINUTES=10)
	$(WITH_DOCKER) cargo test --test all random::a_fleet -- --ignored --nocapture

.PHONY: torture
torture: long ## run every test of faults at length (MINUTES=10 for each scenario)
	$(MAKE) --no-print-directory simulate SEEDS=600
	cargo test --test all -- --ignored $(SOAK_TESTS)
	DIFFERENTIAL_SEEDS=0..200 cargo test --test all store::differential:: -- --include-ignored
	DRILL_SECONDS=120 $(WITH_DOCKER) cargo test --test all hosts::drills:: -- --include-ignored --nocapture
	cargo build --release --quiet -p muster
	$(MAKE) --no-print-directory random PROGRAM=target/release/muster MINUTES=60 SEED=$(or $(SEED),$$RANDOM)
	FAULT_MINUTES=$(or $(MINUTES),10) cargo test --release --test all cluster::faults:: -- --include-ignored --nocapture

.PHONY: fuzz
fuzz: deps ## fuzz the parsers of external input (MINUTES=60 for each)
	dev/scripts/fuzz.sh run $(or $(MINUTES),60)

.PHONY: fuzz-keep
fuzz-keep: ## merge the fuzzer's new inputs into dev/fuzz/corpus
	dev/scripts/fuzz.sh keep

## Earlier releases

.PHONY: compatible
compatible: deps ## run a release's tests against this program (FROM=b24c510, FILTER=confd::)
	$(WITH_DOCKER) dev/scripts/compatible.sh $(FROM) $(FILTER)

.PHONY: upgrade
upgrade: deps ## upgrade and downgrade three store members under load (FROM=42a8863)
	program=$$(dev/scripts/earlier.sh $(FROM)) && MUSTER_EARLIER=$$program cargo test --test all cluster::faults::versions -- --include-ignored --nocapture

# MUSTER_EARLIER names that release's program, if it is built.
.PHONY: upgrade-fleet
upgrade-fleet: deps ## upgrade a fleet of the last release host by host, under requests
	program=$${MUSTER_EARLIER:-$$(dev/scripts/earlier.sh b24c510)} && MUSTER_EARLIER=$$program $(WITH_DOCKER) cargo test --test all -- $(RELEASED_FLEET_TESTS) --ignored --nocapture --test-threads 1

## Benchmarks

# Measures the program as it is published, unless MUSTER names another.
BENCH := program=$(or $(MUSTER),$$(dev/scripts/dist.sh)) && cargo run --release -p bench -- --muster "$$program" \
	--etcd $(or $(ETCD),$(CACHE)/etcd-3.5.1/etcd) --json dev/bench/benchmarks.json

.PHONY: bench
bench: deps ## compare the store with etcd (ETCD=PROGRAM); writes docs/benchmarks.md
	$(BENCH) --document docs/benchmarks.md

.PHONY: failover
failover: deps ## measure the write outage after a leader's failure, beside etcd's
	$(BENCH) --rounds 3 --case failover --case handover --document docs/benchmarks.md

.PHONY: bench-proxies
bench-proxies: deps ## compare `up --proxy` with Traefik and Caddy; needs h2load and socat
	dev/scripts/peers.sh
	$(BENCH) --rounds 3 --seconds 2 $(addprefix --case proxy-,http https post large handshake hop hop-post hop-large hop-closing hop-far hop-far-large routes change certificate)
	$(BENCH) --rounds 1 --case proxy-hop-memory --case proxy-names --case proxy-sockets-9k --case proxy-sockets-10k --document docs/benchmarks.md

.PHONY: bench-fleet
bench-fleet: deps ## measure a join beside Docker Swarm's, a fleet of 50 hosts, and growth
	$(BENCH) --rounds 3 --case fleet-join
	$(BENCH) --rounds 1 --case fleet-member --case fleet-3
	$(BENCH) --rounds 1 $(addprefix --case growth-,2 200 2k 20k) --document docs/scale.md

.PHONY: instructions
instructions: deps ## compare the instruction counts of the hot paths (KEEP=1: record them)
	cargo run --release -p instructions -- $(if $(KEEP),--keep)

## Releases and the manual

.PHONY: release
release: ## build archives, package, SBOM and checksums: target/release-<version>/
	@dev/scripts/deps.sh --for build
	dev/scripts/release.sh

.PHONY: package
package: ## build the Debian package: target/package/
	@dev/scripts/deps.sh --for build
	dev/scripts/package.sh

.PHONY: image
image: ## build the image muster:latest from scratch
	@dev/scripts/deps.sh --for demo
	$(WITH_DOCKER) dev/scripts/image.sh

.PHONY: image-nginx
image-nginx: ## build the image muster:nginx for `up --proxy` (BASE=nginx:stable)
	@dev/scripts/deps.sh --for demo
	$(WITH_DOCKER) dev/scripts/image.sh --base $(or $(BASE),nginx:stable)

.PHONY: licences
licences: ## check the licences and sources of the dependencies (deny.toml)
	@$(PHASE) "licences and sources" dev/scripts/deny.sh licenses sources

.PHONY: advisories
advisories: ## check the dependencies for known vulnerabilities; needs the internet
	dev/scripts/deny.sh advisories

.PHONY: reproduce
reproduce: ## rebuild the release in a second clone, and compare the checksums
	dev/scripts/reproduce.sh

.PHONY: book
book: deps ## build the manual as a book: target/book/index.html
	$(CACHE)/clients/mdbook/bin/mdbook build

.PHONY: screenshots
screenshots: deps ## take the manual's pictures of the web page: docs/images/
	cargo build -p muster -p demo-web
	$(WITH_DOCKER) dev/scripts/screenshots.sh target/debug/muster target/debug/demo-web
