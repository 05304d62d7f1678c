#!/bin/bash
# Makes the shop's images from Debian's packages and pushes them to a registry.
# Needs Debian 12 on x86-64 with current package lists, umoci and skopeo, but no root or container engine.
set -euo pipefail
here=$(realpath -- "$(dirname -- "$0")")
# shellcheck source=scenarios/compose/images.sh
source "$here/images.sh" "$*" shop shop

unpack busybox nginx postgresql-15 python3-psycopg2 redis-server

start "$postgres"/bin/{initdb,pg_isready,postgres} "$postgres"/lib/{dict_snowball,plpgsql}.so \
    usr/share/postgresql/15 usr/share/zoneinfo/{Etc/UTC,UTC}
install "$here/db/start.sh" tree
data=/var/lib/postgresql/data
push db "$data" --config.entrypoint /start.sh --config.env "PGDATA=$data" --config.env TZ=UTC \
    --config.volume "$data" --config.stopsignal SIGINT

# redis-server is a link to the other program.
start usr/bin/redis-{server,check-rdb}
push cache /data --config.entrypoint redis-server

start "$postgres/bin/psql"
install "$here/migrate/start.sh" tree
push migrate /shared --config.cmd /start.sh

start usr/bin/python3.11 usr/lib/{python3,python3.11}
install -m 644 "$here/web/shop.py" tree
compile_python
push web /shared --config.cmd python3.11 --config.cmd /shop.py

start usr/sbin/nginx
install -D -m 644 "$here/proxy/nginx.conf" tree/etc/nginx/nginx.conf
push proxy /var/lib/nginx --config.cmd nginx --config.stopsignal SIGQUIT

start
install "$here/client/start.sh" tree
install -D -t tree/opt/antithesis/test/v1/shop "$here"/client/tests/*
push client /client --config.cmd /start.sh
