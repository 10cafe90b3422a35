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

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        if: github.event_name == 'push'
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -qxF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      # The images take their C libraries from APT.
      - run: sudo apt-get update
      - run: make advisories
      - run: make package ARCHITECTURES="x86_64 aarch64"
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  test:
    needs: package
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: release-test }
          - { runner: ubuntu-24.04-arm, target: package-test }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The rolling upgrade builds the previous version.
          fetch-depth: 0
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - name: Allow user namespaces
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Test the files that will be published
        run: |
          chmod +x dist/quorate-linux-*
          git config --global --add safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}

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
