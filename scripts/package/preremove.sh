#!/bin/sh
# Before a removal or upgrade. Debian says `remove`, Red Hat how many versions will be left.
set -e

case "$1" in
    remove | 0)
        [ ! -d /run/systemd/system ] || systemctl --no-reload disable --now quorate
        ;;
esac
