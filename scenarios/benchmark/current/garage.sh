#!/bin/sh
# Starts one of three Garage nodes. At the first start, n1 also forms the cluster and creates an access key.
set -e
export PATH="/opt/bin:$PATH" RUST_LOG=warn
key=GK$(printf %024d 0) secret=$(printf %064d 0)
cat >/etc/garage.toml <<END
metadata_dir = "/data/meta"
data_dir = "/data/blocks"
db_engine = "lmdb"
metadata_fsync = true
data_fsync = true
replication_factor = 3
rpc_bind_addr = "0.0.0.0:3901"
rpc_public_addr = "$ADDRESS:3901"
rpc_secret = "$secret"
bootstrap_peers = [$(sed 's/.*/"&",/' /data/peers 2>/dev/null)]
s3_api = { s3_region = "us-east-1", api_bind_addr = "0.0.0.0:3900" }
END

# Garage saves its peers only once a minute, so a restart before that needs them in the configuration.
list_peers() {
    for node in n1 n2 n3; do
        until nc "$node" 3999 </dev/null 2>/dev/null | grep @; do sleep 0.2; done
    done
}

form_cluster() {
    while IFS=@ read -r id zone; do
        until garage layout assign -z "$zone" -c 1G "$id"; do sleep 0.2; done
    done </data/peers
    garage layout apply --version 1
    sleep 1
    until garage key import --yes "$key" "$secret"; do sleep 0.2; done
    garage key allow --create-bucket "$key"
}

if [ ! -e /data/configured ]; then
    until garage status >/dev/null 2>&1; do sleep 0.2; done
    garage node id -q >/run/id
    nc -ll -p 3999 -e cat /run/id &
    list_peers >/data/peers
    grep -v "@$ADDRESS:" /data/peers | xargs -n 1 garage node connect
    if [ "$(hostname)" = n1 ]; then form_cluster; fi
    until garage key info "$key" >/dev/null 2>&1; do sleep 0.5; done
    # The cluster should look as if it had run for a while: its first files are on the disk.
    sync
    touch /data/configured
    sync
fi &
exec garage server
