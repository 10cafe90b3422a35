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
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The rolling upgrades build earlier commits.
          fetch-depth: 0
      # Ubuntu 24.04 restricts the unprivileged namespaces in which the fault injection tests run.
      - name: Allow user namespaces
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      # Tests that mount file systems or create network namespaces need root, and fail in CI without it.
      - name: Run all checks
        run: |
          git config --global --add safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
