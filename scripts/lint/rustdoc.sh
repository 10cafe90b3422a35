#!/usr/bin/env bash
# Runs the lints of rustdoc without rendering any page, for `make doc-check`. The option is unstable, so only this
# process enables unstable options.
set -euo pipefail

RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --check "$@"
