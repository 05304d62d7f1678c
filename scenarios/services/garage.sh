#!/bin/sh
# Starts Garage. At the first start, it also creates the layout and an access key.
set -e
export PATH="/opt/bin:$PATH" RUST_LOG=warn
key=GK$(printf %024d 0) secret=$(printf %064d 0)
cat >/etc/garage.toml <<END
metadata_dir = "/data/meta"
data_dir = "/data/blocks"
db_engine = "lmdb"
metadata_fsync = $FSYNC
data_fsync = $FSYNC
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_secret = "$secret"
s3_api = { s3_region = "us-east-1", api_bind_addr = "0.0.0.0:3900" }
END
if [ ! -e /data/configured ]; then
    until garage status >/dev/null 2>&1; do sleep 0.2; done
    garage layout assign -z one -c 1G "$(garage node id -q | cut -d@ -f1)"
    garage layout apply --version 1
    garage key import --yes "$key" "$secret"
    garage key allow --create-bucket "$key"
    sync
    touch /data/configured
    sync
fi &
exec garage server
