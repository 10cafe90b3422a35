# Runs what continuous integration omits: fresh seeds, the slow tests, every planted bug and longer fuzzing.
name: Soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

# Each run continues from the record of the previous one.
concurrency: soak

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: clients
      - run: make soak SOAK_PART=seeds FOR=100m

  slow-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      RECORD: tests/e2e/last_passed.json
      RECORD_KEY: soak-record-${{ github.run_id }}-${{ github.run_attempt }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The rolling upgrades build the previous release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: clients
      # A cache entry is immutable, so each run saves its own, and the prefix selects the newest.
      - name: Restore the record of the previous run
        uses: actions/cache/restore@v5
        with:
          path: ${{ env.RECORD }}
          key: ${{ env.RECORD_KEY }}
          restore-keys: soak-record-
      - name: Merge it with the committed record, by the newest date of each test
        id: merge
        run: |
          git show "HEAD:$RECORD" >"$RUNNER_TEMP/committed.json"
          jq --slurp --sort-keys 'map(to_entries[]) | group_by(.key) | map(max_by(.value)) | from_entries' \
              "$RUNNER_TEMP/committed.json" "$RECORD" >"$RUNNER_TEMP/merged.json"
          mv "$RUNNER_TEMP/merged.json" "$RECORD"
      # An interrupted pytest still records the tests that passed, which it cannot do at the job's time limit.
      - run: .github/as-root.sh timeout --signal=INT --kill-after=5m 320m make soak SOAK_PART=tests FOR=200m
      - name: Save the record for the next run
        if: always() && steps.merge.outcome == 'success'
        uses: actions/cache/save@v5
        with:
          path: ${{ env.RECORD }}
          key: ${{ env.RECORD_KEY }}
      - name: Offer the record for a commit
        if: always() && steps.merge.outcome == 'success'
        uses: actions/upload-artifact@v4
        with:
          name: last-passed
          path: ${{ env.RECORD }}
          overwrite: true

  mutations:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      FEATURES: --features quorate-simulation/mutations
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: rust
      - name: Check every planted bug, and fuzz with a new seed
        run: make --keep-going mutations fuzz FOR=30
        env:
          FUZZ_SEED: ${{ github.run_number }}
