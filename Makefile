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
RELEASED_FLEET_TESTS := routes::upgrade::a_released_fleet packaging::upgrade::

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
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} /^[a-z-]+:.*## /{printf "  make %-10s %s\n", $$1, $$2}' Makefile

.PHONY: demo
demo: ## run the demo on this machine: registration, a rendered file, an update, a bad setting; nginx takes a free port from 8080 (ONCE=1: run all steps and exit)
	@dev/scripts/demo.sh $(if $(filter-out 0,$(ONCE)),--once)

.PHONY: quick
quick: ## run the unit tests, the checks of the source tree and the template cases; needs neither Docker nor root
	@dev/scripts/deps.sh --for build
	@$(PHASE) "building the tests" cargo test $(QUICK_SUITES) --no-run
	@$(PHASE) "quick tests" cargo test $(QUICK_SUITES) --no-fail-fast --quiet -- $(addprefix --skip ,$(TOOL_TESTS))

.PHONY: test
test: deps ## run the tests, including end-to-end tests (real Docker engine, nginx, etcdctl)
	@$(PHASE) "building the tests" cargo test --workspace --no-run
	@$(WITH_DOCKER) dev/scripts/test.sh $(ELSEWHERE)

# `packaging::demo::program` is no test, but a program that other tests start.
.PHONY: long
long: deps ## run the long end-to-end tests: faults, load, deployments, the demo, the package, Patroni
	$(WITH_DOCKER) cargo test --test all -- --ignored $(ELSEWHERE) $(addprefix --skip ,$(PEER_TESTS) $(SOAK_TESTS) $(RELEASED_FLEET_TESTS) packaging::demo::program)

.PHONY: engine
engine: deps ## run the README's examples, routes and links over several hosts, and `muster deploy` on Docker 28 or newer (MUSTER_TEST_ENGINE=machine: on this machine's)
	MUSTER_TEST_ENGINE=$(or $(MUSTER_TEST_ENGINE),current) $(WITH_DOCKER) $(PHASE) "the main job on an engine" cargo test --test all -- --include-ignored $(ENGINE_TESTS)

.PHONY: style
style: deps ## check formatting, shell scripts and the web page; changes nothing, compiles nothing
	@$(PHASE) formatting cargo fmt --all --check
	@$(PHASE) "scripts and web page" dev/scripts/lint.sh

.PHONY: lint
lint: style ## run `make style`, then clippy with warnings denied
	@$(PHASE) clippy cargo clippy --workspace --all-targets -- -D warnings

.PHONY: verify
verify: lint test ## run `make lint`, then `make test`; changes nothing

.PHONY: fix
fix: deps ## apply clippy's fixes, then format
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

## Releases

.PHONY: image
image: ## build the image muster:latest, from scratch, with an SBOM; under 36 MiB
	@dev/scripts/deps.sh --for demo
	$(WITH_DOCKER) dev/scripts/image.sh

.PHONY: image-nginx
image-nginx: ## build the image muster:nginx, for `up --proxy`, on a base with nginx and CA roots (BASE=nginx:stable)
	@dev/scripts/deps.sh --for demo
	$(WITH_DOCKER) dev/scripts/image.sh --base $(or $(BASE),nginx:stable)

.PHONY: package
package: ## build a Debian package with units, templates, guides and manual pages: target/package/
	@dev/scripts/deps.sh --for build
	dev/scripts/package.sh

.PHONY: release
release: ## build archives, package, SBOM and checksums of this version: target/release-<version>/
	@dev/scripts/deps.sh --for build
	dev/scripts/release.sh

.PHONY: systems
systems: deps ## run the packaged program on Debian 11 and 13, with their nginx, haproxy and name service modules (MUSTER=PROGRAM, SUITES=sid)
	@dev/scripts/systems.sh $(SUITES)

.PHONY: reproduce
reproduce: ## rebuild the release in a separate clone and compare the checksums; takes half an hour
	dev/scripts/reproduce.sh

## Parts

.PHONY: deps
deps: ## install missing dependencies on Debian or Ubuntu (protoc, Docker engine, nginx, haproxy, etcd to test with, …)
	@dev/scripts/deps.sh

.PHONY: build
build: ## build the optimised binary: target/release/muster
	@dev/scripts/deps.sh --for build
	cargo build --release -p muster

.PHONY: book
book: deps ## build the guides as a book: target/book/index.html
	$(CACHE)/clients/mdbook/bin/mdbook build

.PHONY: screenshots
screenshots: deps ## take the manual's pictures of the web page from a running muster: docs/images/
	cargo build -p muster -p demo-web
	$(WITH_DOCKER) dev/scripts/screenshots.sh target/debug/muster target/debug/demo-web

# Selects muster's features too, so that the build of the tests is reused.
.PHONY: simulate
simulate: ## run the fault simulation with 100 seeds, for stores and for fleets (more: SEEDS=600, or target/debug/simulate --minutes 60)
	cargo build --quiet -p muster -p sim --bin simulate
	target/debug/simulate --seeds $(or $(SEEDS),100)
	target/debug/simulate --fleet --seeds $(or $(SEEDS),100)

.PHONY: fuzz
fuzz: deps ## fuzz the parsers of external input (MINUTES=60 for each target, in parallel)
	dev/scripts/fuzz.sh run $(or $(MINUTES),60)

.PHONY: fuzz-keep
fuzz-keep: ## merge the fuzzer's new inputs into dev/fuzz/corpus
	dev/scripts/fuzz.sh keep

.PHONY: torture
torture: long ## run `make long`, 600 simulation seeds, 200 differential tests against etcd, minutes of bad clients and long outages of a fleet; then test three real members with kills, pauses, partitions and full disks for MINUTES=10 per scenario, two at a time
	$(MAKE) --no-print-directory simulate SEEDS=600
	cargo test --test all -- --ignored $(SOAK_TESTS)
	DIFFERENTIAL_SEEDS=0..200 cargo test --test all store::differential:: -- --include-ignored
	DRILL_SECONDS=120 $(WITH_DOCKER) cargo test --test all hosts::drills:: -- --include-ignored --nocapture
	cargo build --release --quiet -p muster
	FAULT_MINUTES=$(or $(MINUTES),10) cargo test --release --test all cluster::faults:: -- --include-ignored --nocapture

.PHONY: peers
peers: deps ## test with Traefik, Envoy, nginx 1.31, oauth2-proxy, Pebble 2.10, CoreDNS and Go's resolver; needs micromamba and Go
	dev/scripts/peers.sh
	cargo test --test all -- --ignored $(PEER_TESTS)

# With more tests at once, Podman can take longer to describe itself than muster waits.
.PHONY: podman
podman: deps ## test the quickstart, registration and routes on Podman
	MUSTER_TEST_ENGINE=podman cargo test --test all -- --test-threads 3 --skip registrator::engine:: $(PODMAN_TESTS)

.PHONY: upgrade
upgrade: deps ## upgrade three members from an earlier commit or release, then downgrade them, under load (FROM=42a8863)
	program=$$(dev/scripts/earlier.sh $(FROM)) && MUSTER_EARLIER=$$program cargo test --test all cluster::faults::versions -- --include-ignored --nocapture

.PHONY: upgrade-fleet
upgrade-fleet: deps ## upgrade a fleet of release b24c510 host by host, also from its package, and count failed requests (MUSTER_EARLIER names its program if built)
	program=$${MUSTER_EARLIER:-$$(dev/scripts/earlier.sh b24c510)} && MUSTER_EARLIER=$$program $(WITH_DOCKER) cargo test --test all -- $(RELEASED_FLEET_TESTS) --ignored --nocapture --test-threads 1

.PHONY: compatible
compatible: deps ## run the end-to-end tests of an earlier release against the current program (FROM=b24c510, 7e2970a, 3bd33fb or 521edd2; FILTER=confd:: for some)
	$(WITH_DOCKER) dev/scripts/compatible.sh $(FROM) $(FILTER)

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all

# Measures the program as it is published, unless MUSTER names another.
BENCH := program=$(or $(MUSTER),$$(dev/scripts/dist.sh)) && cargo run --release -p bench -- --muster "$$program" \
	--etcd $(or $(ETCD),$(CACHE)/etcd-3.5.1/etcd) --json dev/bench/benchmarks.json

.PHONY: failover
failover: deps ## measure the write outage after a leader failure, compared with etcd (ETCD=PROGRAM); writes docs/benchmarks.md
	$(BENCH) --rounds 3 --case failover --case handover --document docs/benchmarks.md

.PHONY: bench
bench: deps ## benchmark against etcd (ETCD=PROGRAM), half an hour after the build; writes docs/benchmarks.md
	$(BENCH) --document docs/benchmarks.md

.PHONY: bench-proxies
bench-proxies: deps ## benchmark `up --proxy` against Traefik and Caddy; needs h2load, socat and the tools of `make peers`; writes docs/benchmarks.md
	dev/scripts/peers.sh
	$(BENCH) --rounds 3 --seconds 2 $(addprefix --case proxy-,http https post large handshake hop hop-post hop-large hop-closing hop-far hop-far-large routes change certificate)
	$(BENCH) --rounds 1 --case proxy-hop-memory --case proxy-names --case proxy-sockets-9k --case proxy-sockets-10k --document docs/benchmarks.md

.PHONY: bench-fleet
bench-fleet: deps ## measure a join beside Docker Swarm's, and 50 hosts in network namespaces (MUSTER=PROGRAM); see docs/scale.md
	$(BENCH) --rounds 3 --case fleet-join
	$(BENCH) --rounds 1 --case fleet-member --case fleet-3

.PHONY: instructions
instructions: deps ## compare the instruction counts of the hot paths with dev/bench/instructions/counts.json (KEEP=1: record them)
	cargo run --release -p instructions -- $(if $(KEEP),--keep)
