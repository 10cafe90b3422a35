# A tag `v` and the version of Cargo.toml makes a release: what `make package` builds, and the image.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write
  packages: write

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
      - name: See that the tag names the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make package ARCHITECTURES="x86_64 aarch64"
      - name: Publish the files
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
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
