# Runs `.ci/run` on each change, and before a release. weekly.yml runs other commands on the same kind of machine.
name: check

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      command:
        type: string
        default: .ci/run

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    # The scripts install Debian's packages and start a Docker engine of their own, which keeps its data on the runner's disk.
    # The tests' engines keep theirs in /tmp and /var/tmp, and cannot use the container's overlay for it.
    # With cgroup v2, an engine in a private cgroup namespace cannot limit a container's memory.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns host --volume /var/lib/docker --volume /tmp --volume /var/tmp
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # Tests build an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # dev/scripts/deps.sh fetches Compose, cargo-nextest and cargo-deny with it, and dev/scripts/peers.sh the other proxies.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - if: inputs.command == 'make tier TIER=peers'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: ~/.cache/muster
          key: ${{ hashFiles('dev/scripts/deps/downloads.sh') }}
          # Only `.ci/run` builds and fetches everything.
          save-if: ${{ !inputs.command }}
      - run: bash -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command || '.ci/run' }}
