# Runs both tiers of checks for a tag such as v0.4.0, builds the packages, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests install Debian's packages, and create network namespaces and file systems.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - uses: actions/setup-node@v7
        with:
          node-version: 26

      - name: Run the demo
        run: cargo run -- demo && cargo clean

      - name: Run both tiers of checks
        # This machine lacks the binaries of earlier releases, and Garage. With CI=false, a test that lacks anything is only
        # listed as skipped, so read that list before you publish the draft.
        run: CI=false bash .ci/run --all

  package:
    strategy:
      matrix:
        # The oldest runners, because the binary needs the glibc that it is built with.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Compare the tag with the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version"
            exit 1
          fi

      - name: Install Rust
        run: |
          toolchain=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$toolchain" --profile minimal
          rustup default "$toolchain"

      - name: Build the packages
        run: |
          cargo fetch --locked
          cargo xtask package

      - name: Collect and try them
        run: |
          mkdir dist
          cp target/packages/wattle[-_]"${GITHUB_REF_NAME#v}"[-_]* dist
          tar --extract --file dist/*.tar.gz --strip-components 1 --directory "$RUNNER_TEMP"
          test "$("$RUNNER_TEMP/bin/wattle" --version)" = "wattle ${GITHUB_REF_NAME#v}"

      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  release:
    needs: [check, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true

      - name: Write the checksums
        run: cd dist && sha256sum wattle* >SHA256SUMS

      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes "See CHANGELOG.md."
