#!/bin/sh
# Creates the database on the first start, and runs PostgreSQL.
set -eu
if [ ! -e "$PGDATA/initialized" ]; then
    initdb --auth=trust --locale=C --wal-segsize=1 --no-sync --no-instructions
    echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
    touch "$PGDATA/initialized"
    sync -f "$PGDATA"
fi
# A power loss can leave this file empty, and PostgreSQL then refuses to start.
rm -f "$PGDATA/postmaster.pid"
exec postgres --listen_addresses=0.0.0.0 --unix_socket_directories= --shared_buffers=8MB \
    --jit=off --recovery_init_sync_method=syncfs
