# Runs the README's two commands on Ubuntu, as a user with sudo, beside Docker's own packages.
name: ubuntu

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: make demo ONCE=1
      - run: make test
