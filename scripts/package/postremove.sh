#!/bin/sh
# After a removal or upgrade. Objects are deleted by people only, and the secret opens what lies with them.
set -e

[ ! -d /run/systemd/system ] || systemctl daemon-reload
case "$1" in
    purge | 0)
        echo "quorate: its data is left. To delete it: rm -r /var/lib/quorate /etc/quorate; userdel quorate"
        ;;
esac
