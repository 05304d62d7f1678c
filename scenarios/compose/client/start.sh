#!/bin/sh
# Waits until every service answers, reports that the setup is complete, and stays up for the test commands.
set -eu
touch /tmp/acknowledged
for page in status.txt visits orders; do
    until timeout 2 wget -q -O - "http://proxy/$page"; do
        sleep 0.5
    done
done
if [ -n "${ANTITHESIS_OUTPUT_DIR:-}" ]; then
    echo '{"antithesis_setup": {"status": "complete", "details": null}}' >>"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
fi
exec sleep infinity
