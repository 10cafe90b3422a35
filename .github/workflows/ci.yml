# Runs the same checks as `.ci/run` on a developer's machine, for every pull request and every push to main.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    name: ${{ matrix.group }}
    strategy:
      fail-fast: false
      matrix:
        group: [lint, rust, clients]
    runs-on: ubuntu-24.04
    # One group has this time on four cores, which is about what all groups together need on two cores without a cache.
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The planted bugs are selected by the files that recent commits changed.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.group }}
      - run: .github/as-root.sh .ci/run ${{ matrix.group }}
