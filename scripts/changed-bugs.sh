#!/usr/bin/env bash
# Prints on one line the planted bugs in the files that the last 20 commits or the working tree changed. Without that
# much history, every file counts as changed.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."

changed_files() {
    git --git-dir=.git diff -z --name-only --diff-filter=d HEAD~20 -- 'src/*.rs' 2>/dev/null ||
        find src -name '*.rs' -print0
}

# Comments contain examples, and the formatter can move a name to its own line.
changed_files | xargs -0 --no-run-if-empty sed '/^ *\/\//d' | tr -d ' \n' |
    { grep -o 'has_bug("[a-z0-9-]*"' || true; } | cut -d '"' -f 2 | sort -u | xargs
