# Builds and tests the packages. A pushed tag, which is `v` and the version in Cargo.toml, also publishes them.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  # These checks fail within minutes, before anything is compiled for the packages.
  preconditions:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # A version with the suffix -dev has no section of that name, so it is never published.
      - name: Check that the tag names the version
        if: github.event_name == 'push'
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -qxF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - uses: ./.github/actions/setup
      - run: make advisories

  # One architecture takes over two CPU hours, and the training build of x86-64 adds another, so each has its own job.
  # These jobs use no cache, so that a published binary depends only on its sources.
  compile:
    needs: preconditions
    strategy:
      matrix:
        architecture: [x86_64, aarch64]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # Without this component, the build would silently omit profile-guided optimization.
      - run: rustup component add llvm-tools
      - run: make package COMPILE_ONLY=1 ARCHITECTURES=${{ matrix.architecture }}
      - uses: actions/upload-artifact@v4
        with:
          name: binary-${{ matrix.architecture }}
          path: dist/quorate-linux-${{ matrix.architecture }}
          if-no-files-found: error

  package:
    needs: compile
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/setup-go@v6
        with:
          go-version: "1.25"
          cache: false
      - uses: actions/download-artifact@v4
        with:
          pattern: binary-*
          merge-multiple: true
          path: ${{ runner.temp }}/binaries
      # The images take their C libraries from APT.
      - run: sudo apt-get update
      - run: make package BINARIES="$RUNNER_TEMP/binaries" ARCHITECTURES="x86_64 aarch64"
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  test:
    needs: package
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, target: release-test, cache: clients }
          - { runner: ubuntu-24.04-arm, target: package-test, cache: "" }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The rolling upgrade builds the previous version.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.cache }}
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - name: Test the files that will be published
        run: |
          chmod +x dist/quorate-linux-*
          .github/as-root.sh make ${{ matrix.target }}

  publish:
    if: github.event_name == 'push'
    needs: [ci, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: cd dist && sha256sum --check SHA256SUMS
      - name: Publish the image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for tag in latest compat; do
              suffix=
              [[ $tag == latest ]] || suffix=-$tag
              version=${GITHUB_REF_NAME#v}$suffix built=()
              for architecture in x86_64 aarch64; do
                  docker load --input "dist/quorate-image$suffix-$architecture.tar"
                  docker tag "quorate:$tag" "$image:$version-$architecture"
                  docker push "$image:$version-$architecture"
                  built+=("$image:$version-$architecture")
              done
              docker buildx imagetools create --tag "$image:$version" --tag "$image:$tag" "${built[@]}"
          done
      # This step is last, because it cannot be repeated.
      - name: Publish the files
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { keep = $2 == version; next } keep' CHANGELOG.md |
              sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md dist/*
