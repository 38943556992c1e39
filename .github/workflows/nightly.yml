name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    # On two cores, the full run takes about four hours. GitHub's runners allow at most six.
    timeout-minutes: 360
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The tests of power loss, the package, the container and the chart require root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run --full
      # Fails if a step of the gate or of the full run was skipped.
      - run: sudo --preserve-env env "PATH=$PATH" cargo xtask ci --full --status
