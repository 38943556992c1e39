# Checks what developers use on macOS: the demo with its drill, and the embedded library.
name: macos

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # raft-proto bundles no protoc for Apple silicon, and accepts only 3.x (docs/start/install.md).
      - name: Install protoc
        run: |
          cd "$RUNNER_TEMP"
          curl -fLO https://github.com/protocolbuffers/protobuf/releases/download/v21.12/protoc-21.12-osx-aarch_64.zip
          unzip protoc-21.12-osx-aarch_64.zip -d protoc
          echo "PROTOC=$RUNNER_TEMP/protoc/bin/protoc" >> "$GITHUB_ENV"
      - run: cargo build --locked
      - name: Test the demo and the drill
        run: |
          cargo test --locked --test cli -- demo:: drill:: development_build::
      - name: Test the platform modules
        run: |
          cargo test --locked -p quorate-env -p quorate-app --lib -- real:: platform::
      - name: Test the library
        run: |
          ulimit -n 10240
          cargo test --locked -p quorate-embed
          cargo test --locked -p quorate --examples
