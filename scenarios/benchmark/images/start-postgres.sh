#!/bin/sh
# The entry point of the image `postgres`.
set -eu
# A power loss can leave these files empty, and PostgreSQL then refuses to start.
[ "$1" != postgres ] || rm -f "$PGDATA/postmaster.pid" /tmp/.s.PGSQL.*.lock
exec "$@"
