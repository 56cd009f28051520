# Checked with actionlint. This workflow has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/job.yml
    with:
      name: ci
      command: .ci/run
  interop:
    uses: ./.github/workflows/job.yml
    with:
      name: interop
      command: .ci/run --interop
