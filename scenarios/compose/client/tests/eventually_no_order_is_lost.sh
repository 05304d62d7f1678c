#!/bin/sh
# Once the faults have stopped, the shop must answer and have every order that it acknowledged.
set -eu
attempts=0
until timeout 1 wget -q -O /tmp/stored http://proxy/orders; do
    attempts=$((attempts + 1))
    if [ "$attempts" -eq 30 ]; then
        echo "the shop did not recover" >&2
        exit 1
    fi
    sleep 0.25
done
lost=$(awk 'FILENAME == ARGV[1] { stored[$0] = 1; next } !stored[$0]' /tmp/stored /tmp/acknowledged)
if [ -n "$lost" ]; then
    echo "acknowledged orders were lost: $lost" >&2
    exit 1
fi
echo "all $(wc -l </tmp/acknowledged) acknowledged orders are stored"
