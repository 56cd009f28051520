# Runs one command on Debian, for the other workflows. Checked with actionlint. This workflow has not run on GitHub.
name: Job

on:
  workflow_call:
    inputs:
      name:
        type: string
        required: true
      command:
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    # GitHub ends a job after 360 minutes. The command's own limit leaves time to upload the logs.
    timeout-minutes: 355
    container:
      # `cargo xtask actions` checks that this is the workspace's `rust-version`.
      image: rust:1.95.0-bookworm
      # Tests create namespaces and mounts, and kill processes that must be reaped.
      options: --privileged --init
    env:
      CARGO_INCREMENTAL: "0"
      HOLDFAST_CACHE: /var/cache/holdfast
      GOCACHE: /var/cache/holdfast/go/build
      GOMODCACHE: /var/cache/holdfast/go/modules
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.23"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Cache RocksDB, the compiled dependencies, the last release and other programs
        uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry/cache
            /usr/local/cargo/registry/index
            /var/cache/holdfast
          key: >-
            ${{ inputs.name }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml', '.github/workflows/job.yml',
            'xtask/install.sh', 'xtask/last-release', 'tests/**/go.sum') }}
      - name: Trust the clone, which belongs to the runner's user
        run: |
          git config --system --add safe.directory "$PWD"
          git config --system --add safe.directory "$PWD/.git"
      - name: ${{ inputs.command }}
        run: sh -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
          HOLDFAST_CI_IN_PLACE: "1"
        timeout-minutes: 335
      # The next clone has newer files, so it could not use them. xtask deletes the results of a checkout without this link.
      - name: Keep Holdfast's own crates out of the cache
        run: |
          rm -f "$HOLDFAST_CACHE"/build/checkouts/*/root
          cargo --locked xtask help >/dev/null
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: logs-${{ inputs.name }}
          path: |
            target/xtask-logs
            target/failed-tests
            target/chaos
          retention-days: 14
