# Runs `.ci/run` on each change, and before a release.
name: check

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    # .ci/run installs Debian's packages and starts a Docker engine of its own, which keeps its data on the runner's disk.
    container:
      image: rust:1-bookworm
      options: --privileged --volume /var/lib/docker
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests build an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
