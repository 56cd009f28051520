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
      image: rust:1.100.1-bookworm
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
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Restore RocksDB, the compiled dependencies, the last release and other programs
        id: cache
        uses: actions/cache/restore@v4
        with:
          path: |
            /usr/local/cargo/registry/cache
            /usr/local/cargo/registry/index
            /var/cache/holdfast
          key: >-
            ${{ inputs.name }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml', '.github/workflows/job.yml',
            'xtask/install.sh', 'xtask/last-release', 'tests/**/go.sum') }}
          restore-keys: |
            ${{ inputs.name }}-
            ci-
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
      # A repository's caches have 10 GB, so the nightly jobs only read that of `ci`.
      - uses: actions/cache/save@v4
        if: steps.cache.outputs.cache-hit != 'true' && github.ref == 'refs/heads/main' && (inputs.name == 'ci' || inputs.name == 'interop')
        with:
          path: |
            /usr/local/cargo/registry/cache
            /usr/local/cargo/registry/index
            /var/cache/holdfast
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: logs-${{ inputs.name }}
          path: |
            target/xtask-logs
            target/failed-tests
            target/chaos
          retention-days: 14
