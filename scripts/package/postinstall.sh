#!/bin/sh
# After an installation or upgrade, on Debian and Red Hat alike.
set -e

getent passwd quorate >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/quorate --no-create-home --shell /usr/sbin/nologin quorate
install -d -o quorate -g quorate -m 750 /var/lib/quorate
if [ ! -s /etc/quorate/secret ]; then
    (umask 077 && od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n' >/etc/quorate/secret)
    first=yes
fi
for file in secret quorate.toml; do
    [ ! -e "/etc/quorate/$file" ] || { chgrp quorate "/etc/quorate/$file" && chmod 640 "/etc/quorate/$file"; }
done

if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    # Nodes are to be restarted one after the other, which only their operator can do.
    ! systemctl is-active --quiet quorate ||
        echo "quorate: the node runs on as it was started, until: systemctl restart quorate"
fi
if [ -n "$first" ]; then
    echo "quorate: not started yet. See /etc/quorate/quorate.toml, then: systemctl enable --now quorate"
fi
