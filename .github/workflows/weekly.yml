# The checks that are too slow for each change: other proxies, resolvers and engines, the upgrade of a released fleet, other
# systems, and new advisories.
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
          - make tier TIER=exotic
          - make tier TIER=images
          - make tier TIER=images MUSTER_TEST_ENGINE=current
          - make tier TIER=peers
          # Each of these has the engine that `.ci/run` does not use for it.
          - make test-all MUSTER_TEST_ENGINE=current
          - make tier TIER='long exotic store-faults' MUSTER_TEST_ENGINE=current
          - make tier TIER=repeat-engine MUSTER_TEST_ENGINE=machine
          - make tier TIER=repeat-podman
          # Each run has a new seed, which it prints.
          - make build tier TIER=random PROGRAM=target/release/muster MINUTES=60 SEED=$RANDOM MUSTER_TEST_ENGINE=current
          - make upgrade-fleet
          - make tier TIER=kubernetes
          - make systems
          - make arm64
    uses: ./.github/workflows/check.yml
    with:
      command: ${{ matrix.command }}
