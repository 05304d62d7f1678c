#!/bin/sh
# Usage: start.sh INDEX OWN-ADDRESS OTHER-ADDRESSES...
set -eu
index=$1 own=$2
shift 2
if [ ! -e /data/sets.db ]; then
    if [ "$index" = 1 ]; then
        ovsdb-tool create-cluster /data/sets.db /sets.ovsschema "$own"
    else
        # shellcheck disable=SC2048,SC2086 # the addresses may come in one argument
        ovsdb-tool join-cluster /data/sets.db sets "$own" $*
    fi
    sync
fi
exec ovsdb-server --remote=ptcp:6640 --unixctl=/tmp/control -vsyslog:off /data/sets.db
