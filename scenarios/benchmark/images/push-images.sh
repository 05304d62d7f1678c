#!/bin/bash
# Makes the images of the stacks in ../applications and pushes them to a registry.
# Needs Debian 12 on x86-64 with current package lists, umoci, skopeo and Node.js 26.
set -euo pipefail
here=$(realpath -- "$(dirname -- "$0")")
# shellcheck source=scenarios/compose/images.sh
source "$here/../../compose/images.sh" "$*" benchmark postgres

# Like the official images, all but PostgreSQL's run as root.
root=(--config.user root --config.env PATH=/usr/local/bin:/usr/bin:/bin)

# Creates a database in the given directory, which saves the guest from running initdb.
create_database() {
    local as=() data=$work/initdb/data
    mkdir -m 777 initdb
    if ((EUID == 0)); then
        chmod 711 "$work"
        as=(setpriv --reuid=nobody --regid=nogroup --clear-groups)
    fi
    "${as[@]}" env LD_LIBRARY_PATH="$libraries" TZ=UTC "$debian/$postgres/bin/initdb" --username=postgres \
        --auth=trust --locale=C --encoding=UTF8 --wal-segsize=1 --no-sync "$data" >/dev/null
    echo 'host all all all trust' >>"$data/pg_hba.conf"
    printf '%s\n' "listen_addresses = '0.0.0.0'" "unix_socket_directories = '/tmp'" 'shared_buffers = 8MB' \
        'jit = off' 'recovery_init_sync_method = syncfs' >>"$data/postgresql.conf"
    mkdir -p "$(dirname -- "$1")"
    mv "$data" "$1"
}

unpack busybox libatomic1 libstdc++6 postgresql-15 python3-{psycopg2,redis,urllib3} redis-server

start "$postgres"/bin/{pg_isready,postgres,psql} "$postgres"/lib/{dict_snowball,plpgsql}.so \
    usr/share/postgresql/15 usr/share/zoneinfo/{Etc/UTC,UTC}
install "$here/start-postgres.sh" tree
data=/var/lib/postgresql/data
create_database "tree$data"
push postgres "$data" --config.entrypoint /start-postgres.sh --config.cmd postgres --config.env TZ=UTC \
    --config.env "PGDATA=$data" --config.env PGHOST=/tmp --config.volume "$data" --config.stopsignal SIGINT

# redis-server is a link to redis-check-rdb.
start usr/bin/redis-{server,check-rdb,cli}
install -D "$here/redis-server.sh" tree/usr/local/bin/redis-server
push redis /data "${root[@]}" --config.cmd redis-server

start usr/bin/python3{,.11} usr/lib/{python3,python3.11}
compile_python
push python /app "${root[@]}" --config.cmd python3

install "$(node --print process.execPath)" "$debian/usr/bin/node"
start usr/bin/node
cp "$here"/package{,-lock}.json tree
npm ci --silent --no-audit --no-fund --ignore-scripts --prefix tree
rm tree/package{,-lock}.json
push node /app "${root[@]}" --config.cmd node

start
push go /app "${root[@]}" --config.cmd sh
