#!/bin/sh
# `setup` creates a stream with a message, `run` changes its limits, and `check` reads the message.
ask() {
    { printf 'SUB reply 1\r\nPUB %s reply %s\r\n%s\r\n' "$1" ${#2} "$2"; sleep 0.5; } |
        nc -N 127.0.0.1 4222 | grep '^{'
}
stream() { ask "\$JS.API.STREAM.$1.S" "$2"; }

echo 'listen: 127.0.0.1:4222, jetstream { store_dir: /data, sync_interval: always }' >/tmp/conf
nats-server -c /tmp/conf >&2 &
until nc -z 127.0.0.1 4222 2>/dev/null; do sleep 0.2; done
case $1 in
setup) stream CREATE '{"name":"S"}' && ask S value ;;
run) stream UPDATE '{"name":"S","max_msgs":1000}' ;;
check) stream MSG.GET '{"seq":1}' | grep '"data"' ;;
esac
