#!/usr/bin/env bash
# The compiler wrapper of config/quick.toml, which compiles most test executables without optimization. Cargo's profiles
# cannot tell a crate's unit tests from its library, and optimizing a test usually takes longer than running it.
set -euo pipefail

# With CARGO_INCREMENTAL=1, a crate has a few code generation units, so that an edit recompiles only a part of it.
if [[ " $* " == *" -C incremental="* ]]; then
    set -- "$@" -C codegen-units=4
fi
if [[ " $* " == *" --test "* ]]; then
    case ${CARGO_CRATE_NAME:-} in
    # These tests process many bytes or states in their own code.
    quorate_base | quorate_store | quorate_blob | consensus_model | layouts) ;;
    *) exec "$@" -C opt-level=0 ;;
    esac
fi
exec "$@"
