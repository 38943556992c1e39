# docs/internals/releasing.md describes this workflow and its one-time setup.
name: release

on:
  # A tag builds the downloads and attaches them to a draft release.
  push:
    tags: ['v*']
  # Publishing the draft pushes the images, the chart and the crates.
  release:
    types: [published]
  # These build everything and publish nothing.
  workflow_dispatch:
  pull_request:
    paths: [.github/workflows/release.yml, 'packaging/release/**', 'packaging/container/**', 'packaging/pgo/**', 'bench/counts/**']

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.100.1
  HELM_VERSION: v4.2.0
  IMAGE: ghcr.io/${{ github.repository }}
  REPOSITORY: ${{ github.server_url }}/${{ github.repository }}

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      version: ${{ steps.read.outputs.version }}
    steps:
      - uses: actions/checkout@v7
      - id: read
        run: |
          version=$(packaging/release/version "$TAG")
          echo "version=$version" >>"$GITHUB_OUTPUT"
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

  build:
    if: github.event_name != 'release'
    needs: version
    strategy:
      matrix:
        # The compiler runs in a container, so the runner's glibc does not affect the binary.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - run: sudo apt-get update && sudo apt-get install -y dpkg-dev podman valgrind
      - run: cargo install mdbook --locked --version 0.5.2
      - run: packaging/release/build
        env:
          # GitHub uses this label to link the image to the repository.
          BUILD_FLAGS: --label org.opencontainers.image.source=${{ env.REPOSITORY }}
      # The downloads are uploaded only if no family of commands needs more instructions than without the profile.
      - run: packaging/release/compile --baseline
      - run: packaging/pgo/compare target/builder/pgo/quorate target/builder/dist/quorate
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/downloads
          if-no-files-found: error

  chart-and-crates:
    if: github.event_name != 'release'
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
        with:
          version: ${{ env.HELM_VERSION }}
      - run: packaging/release/chart target/downloads "$VERSION" "$IMAGE"
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: target/downloads
          if-no-files-found: error
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo fetch --locked && python3 packaging/release/crates.py check
      - run: python3 packaging/release/crates.py dry-run "$REPOSITORY"

  draft:
    if: github.event_name == 'push'
    needs: [build, chart-and-crates]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum --check -- *.sha256
      - run: >-
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --prerelease="$PRERELEASE" --verify-tag
          --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." -- *
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}

  publish-image-and-chart:
    if: github.event_name == 'release'
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
        with:
          version: ${{ env.HELM_VERSION }}
      - run: sudo apt-get update && sudo apt-get install -y podman
      - run: |
          gh release download "v$VERSION" --dir target/downloads
          podman login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: packaging/release/push target/downloads "$VERSION" "$IMAGE"

  # This job runs last because a published crate can't be replaced.
  publish-crates:
    needs: publish-image-and-chart
    runs-on: ubuntu-24.04
    # The first release waits about three hours for the rate limit on new crates.
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: python3 packaging/release/crates.py publish "$REPOSITORY"
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
