#!/bin/sh
# Makes an empty database at the first start, and becomes the server.
# With TLS, each start of a newer server searches for an RSA key, which can take longer than the quiet period.
set -- --no-defaults --datadir="$PWD" --skip-grant-tables --skip-ssl --socket=/tmp/socket "$@" $OPTIONS
# ALTER TABLE renames a file without syncing its directory. This inherited attribute syncs it.
chattr "${DIRSYNC:-+D}" .
# A server that has made its files itself cannot start again if the power goes before it first ends.
[ -e ibdata1 ] || mariadbd "$@" --bootstrap </dev/null
exec mariadbd "$@"
