#!/usr/bin/env bash
# Runs a command as root on a hosted runner, with the job's environment. Tests that mount file systems or create network
# namespaces need root, and fail in CI without it.
set -euo pipefail

# Later steps prune and save the caches as the runner's user.
return_files() {
    local directory
    for directory in "$PWD" "$HOME/.cargo"; do
        [[ ! -d $directory ]] || sudo chown --recursive "$(id -u):$(id -g)" "$directory"
    done
}

trap return_files EXIT
git config --global --add safe.directory "$PWD"
sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"
