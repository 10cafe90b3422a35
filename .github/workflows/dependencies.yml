# Checks for new security advisories, and that the oldest supported Rust still compiles Quorate.
name: Dependencies

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make advisories

  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Read the oldest supported Rust version
        id: oldest
        run: sed -n 's/^rust-version = "\(.*\)"$/version=\1/p' Cargo.toml | grep . >>"$GITHUB_OUTPUT"
      - uses: ./.github/actions/setup
        with:
          cache: oldest-rust
          rust: ${{ steps.oldest.outputs.version }}
      - run: make build
