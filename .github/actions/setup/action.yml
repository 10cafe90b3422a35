name: Set up the runner
description: Installs the pinned Rust, prepares the machine for the tests, and restores the compiled dependencies.

inputs:
  rust:
    description: The Rust version. Warnings are errors, so a newer compiler or Clippy could fail an unchanged commit.
    # All workflows take their version from this line. A rust-toolchain file would force it on every user too.
    default: 1.95.0
  cache:
    description: The name under which jobs share compiled dependencies. Without a name, nothing is cached.
    default: ""

runs:
  using: composite
  steps:
    - name: Install Rust
      shell: bash
      env:
        VERSION: ${{ inputs.rust }}
      run: |
        rustup toolchain install "$VERSION" --profile minimal --component clippy,rustfmt --no-self-update
        echo "RUSTUP_TOOLCHAIN=$VERSION" >>"$GITHUB_ENV"
        echo "CARGO_TARGET_DIR=$GITHUB_WORKSPACE/target" >>"$GITHUB_ENV"
    # A runner guarantees only 14 GB of free space.
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet
    # Ubuntu 24.04 restricts the unprivileged namespaces in which the fault injection tests run.
    - name: Allow user namespaces
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
    # The action adds the Rust version and Cargo.lock to the key. It caches no workspace crate and no test result.
    - if: inputs.cache != ''
      uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      with:
        shared-key: ${{ inputs.cache }}-${{ hashFiles('config/quick.toml', 'scripts/rocksdb.lock') }}
        # No other branch can read the cache of a pull request, which would only evict useful entries.
        save-if: ${{ github.ref == 'refs/heads/main' }}
