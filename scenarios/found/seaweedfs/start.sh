#!/bin/sh
# Starts a master, a volume server, a filer and an S3 gateway. The first start turns on fsync for all paths.
set -e
export PATH="/opt/bin:$PATH"
if [ ! -e /data/configured ]; then
    until nc "$ADDRESS" 8333 </dev/null 2>/dev/null; do sleep 0.5; done
    echo 'fs.configure -locationPrefix=/ -fsync -volumeGrowthCount=1 -apply' |
        weed shell -master="$ADDRESS:9333"
    # A master assigns no space during its first 15 seconds.
    sleep 12
    touch /data/configured
    sync
fi &
exec weed server -dir=/data -ip="$ADDRESS" -ip.bind=0.0.0.0 -master.peers=none -master.telemetry=false \
    -master.volumeSizeLimitMB=64 -volume.max=32 -s3 -s3.port.iceberg=0
