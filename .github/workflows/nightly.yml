# Checked with actionlint. This workflow has not run on GitHub.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: full
            command: .ci/run --full
          - name: advisories
            command: cargo --locked xtask advisories
          - name: semver
            command: cargo --locked xtask semver
          - name: windows
            command: cargo --locked xtask windows
          # A part of the long run that fits a job, with new seeds each night.
          - name: long
            command: >-
              sh xtask/install.sh servers;
              first=$((GITHUB_RUN_NUMBER * 2000));
              cargo --locked xtask chaos --nightly --seeds "$first..$((first + 2000))" --minutes 90
    name: ${{ matrix.name }}
    uses: ./.github/workflows/job.yml
    with:
      name: ${{ matrix.name }}
      command: ${{ matrix.command }}
