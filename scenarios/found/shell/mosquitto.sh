#!/bin/sh
# `setup` retains a message, `run` restarts the broker, and `check` looks for the message.
printf '%s\n' 'user root' 'persistence true' 'persistence_location /data/' >/tmp/conf
mosquitto -c /tmp/conf >&2 &
until mosquitto_pub -h 127.0.0.1 -t ping -n 2>/dev/null; do sleep 0.2; done
case $1 in
setup) mosquitto_pub -h 127.0.0.1 -t kept -r -q 1 -m value ;;
check) mosquitto_sub -h 127.0.0.1 -t kept -C 1 -W 3 || { echo the message is lost; exit 1; } ;;
esac
kill $!
wait $!
