# Runs what continuous integration omits: fresh seeds, the slow tests, every planted bug and longer fuzzing.
name: Soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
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
      - name: Run seeds and slow tests
        run: |
          git config --global --add safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make soak FOR=5h

  mutations:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      FEATURES: --features quorate-simulation/mutations
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check every planted bug, and fuzz with a new seed
        run: make --keep-going mutations fuzz FOR=30
        env:
          FUZZ_SEED: ${{ github.run_number }}
