# Builds the files of a tag into a draft release; see RELEASING.md. It uses no cache, which other workflows could write.
# Checked with actionlint. This workflow has not run on GitHub.
name: Release

on:
  push:
    tags: ["v*"]
  # Builds the files, and makes no draft.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    env:
      # `cargo xtask actions` checks that this is the workspace's `rust-version`.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --release --package holdfast-cli
      - name: Check that the program runs, and has the version of the tag
        if: github.event_name == 'push'
        run: target/release/holdfast-cli --version | grep -F " ${GITHUB_REF_NAME#v} "
      - uses: actions/upload-artifact@v5
        with:
          name: macos-program
          path: target/release/holdfast-cli
          if-no-files-found: error

  package:
    needs: macos
    strategy:
      matrix:
        include:
          - { directory: dist, flags: --verify }
          - { directory: dist-windows, flags: --windows }
          - { directory: dist-macos, flags: --macos --binary target/macos/holdfast-cli }
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100.1-bookworm
      # `--verify` creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Trust the clone, which belongs to the runner's user
        run: git config --system --add safe.directory "$PWD"
      - uses: actions/download-artifact@v5
        if: matrix.directory == 'dist-macos'
        with:
          name: macos-program
          path: target/macos
      - run: cargo --locked xtask dist ${{ matrix.flags }}
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.directory }}
          path: target/${{ matrix.directory }}/holdfast_*
          if-no-files-found: error

  draft:
    needs: package
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist*
          merge-multiple: true
      - name: Create a draft, which a maintainer signs and publishes
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum holdfast_* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Holdfast ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md lists the changes, and docs/install.md explains these files." holdfast_* SHA256SUMS
