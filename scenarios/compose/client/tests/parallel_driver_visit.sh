#!/bin/sh
# Counts a visit in the cache. Errors are expected during faults.
timeout 2 wget -q -O /dev/null http://proxy/visits || true
