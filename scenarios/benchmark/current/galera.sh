#!/bin/sh
# Starts a member as MariaDB's systemd unit does. $1 is its number, and the rest are the server's options.
set -eu
number=$1
shift
set -- --no-defaults --datadir="$PWD" --skip-grant-tables --skip-ssl --socket=/tmp/socket "$@"
if [ ! -e /data/created ]; then
    mkdir -p mysql
    touch /data/created
    if [ "$number" = 1 ]; then
        mariadbd "$@" --wsrep-on=OFF --bootstrap </dev/null
        set -- "$@" --wsrep-new-cluster
    fi
    exec mariadbd "$@"
fi
# After a crash, only InnoDB knows the last transaction.
if ! mariadbd "$@" --wsrep-recover 2>/tmp/recovery; then
    cat /tmp/recovery
    exit 1
fi
exec mariadbd "$@" --wsrep-start-position="$(sed -n 's/.*Recovered position: *//p' /tmp/recovery)"
