name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    # On two cores, the gate takes about 35 minutes after the tools are installed.
    timeout-minutes: 90
    env:
      # The oldest compiler that is supported. A newer one brings new lints, and other counts of instructions.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # For Redis and mdBook.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The tests of power loss require root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
