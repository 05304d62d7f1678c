#!/bin/sh
# Places an order, and records it if the shop acknowledges it. Errors are expected during faults.
read -r order </proc/sys/kernel/random/uuid
if timeout 2 wget -q -O /dev/null --post-data '' "http://proxy/orders/$order"; then
    echo "$order" >>/tmp/acknowledged
fi
