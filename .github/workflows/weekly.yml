# The checks that are too slow for each change: other proxies, resolvers and engines, the tests of earlier releases, the upgrade
# of a released fleet, other systems, and new advisories.
name: weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make advisories
          - make exotic
          - make check-images
          - make peers
          # Each of these has the engine that `.ci/run` does not use for it.
          - make test-all MUSTER_TEST_ENGINE=current
          - make long MUSTER_TEST_ENGINE=current
          - make engine MUSTER_TEST_ENGINE=machine
          - make podman
          # Each run has a new seed, which it prints.
          - make build random PROGRAM=target/release/muster MINUTES=60 SEED=$RANDOM MUSTER_TEST_ENGINE=current
          - make compatible FROM=615a3b4
          - make compatible FROM=efe5979
          - make compatible FROM=544432e
          - make compatible FROM=b24c510
          - make compatible FROM=7e2970a
          - make compatible FROM=3bd33fb
          - make compatible FROM=521edd2
          - make upgrade-fleet
          - make kubernetes
          - make systems
          - make arm64
    uses: ./.github/workflows/check.yml
    with:
      command: ${{ matrix.command }}
