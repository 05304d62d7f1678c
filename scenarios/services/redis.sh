#!/bin/sh
# Starts Redis and its Sentinel. Both write what becomes of the cluster into their configurations, which are
# therefore made at the first start only.
if [ ! -e sentinel.conf ]; then
    printf '%s\n' 'protected-mode no' 'appendonly yes' 'appendfsync always' \
        'repl-diskless-sync-delay 0' 'repl-backlog-size 16kb' 'enable-debug-command yes' ${3:+"$3"} >redis.conf
    [ "$1" = "$2" ] || echo "replicaof $2 6379" >>redis.conf
    printf '%s\n' 'protected-mode no' "sentinel monitor main $2 6379 2" \
        'sentinel down-after-milliseconds main 1000' 'sentinel failover-timeout main 4000' >sentinel.new
    sync
    mv sentinel.new sentinel.conf
fi
redis-server sentinel.conf --sentinel &
# By default it takes up to twenty seconds until an old primary is made a replica.
until redis-cli -p 26379 sentinel debug info-period 1000 publish-period 500; do sleep 0.1; done &
exec redis-server redis.conf
