#!/bin/sh
# Bind-mounts the directory $1 at $2 of a new host, now and at every boot.
if [ ! -d "$(dirname "$1")/" ]; then
    echo "the parent of $1 does not exist; mount its disk first" >&2
    exit 1
fi
mkdir -p "$1" "$2"
if ! mountpoint -q "$2" && [ -n "$(ls -A "$2")" ]; then
    echo "$2 is not empty, and $1 would hide its files" >&2
    exit 1
fi
touch /etc/fstab
if ! awk -v target="$2" '$1 !~ /^#/ && $2 == target { found = 1 } END { exit !found }' /etc/fstab; then
    printf '\n%s %s none bind,x-systemd.requires-mounts-for=%s 0 0\n' "$1" "$2" "$1" >> /etc/fstab
    sync /etc/fstab
    systemctl daemon-reload
fi
mountpoint -q "$2" || mount --bind "$1" "$2"
if [ "$(stat -c %d:%i "$1")" != "$(stat -L -c %d:%i "$2")" ]; then
    echo "something other than $1 is mounted at $2" >&2
    exit 1
fi
