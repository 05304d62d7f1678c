#!/bin/sh
chaosrun-guest ready
while :; do
    head -c 4096 /dev/urandom >/data/new && sync /data/new && mv /data/new /data/current
    ping -c 1 -W 1 a >/dev/null
    sleep 0.05
done
