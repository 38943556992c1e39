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
    timeout-minutes: 90
    env:
      # The oldest compiler that is supported. A newer one brings new lints, and other counts of instructions.
      RUSTUP_TOOLCHAIN: 1.95.0
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # For the Redis and Valkey that answers are compared with.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: sudo .ci/run packages
      # Tests make small volumes in user namespaces, which Ubuntu forbids by default.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      # Not as root: the steps and tests that need root say that they are skipped.
      - run: .ci/run
