#!/busybox sh
# shellcheck shell=sh
# Runs the cluster $1 and its workload on loopback, configured as in its scenario. Prints the number of
# successful operations after $2 seconds of load, and again $3 seconds later. Then checks the cluster.
set -e
cd /tmp
/busybox mkdir bin
/busybox --install -s bin
export PATH=/usr/lib/postgresql/15/bin:/usr/bin:/tmp/bin

start_etcd() {
    peers=n1=http://127.1.0.1:2380,n2=http://127.1.0.2:2380,n3=http://127.1.0.3:2380
    for n in 1 2 3; do
        url=http://127.1.0.$n
        etcd --name "n$n" --initial-cluster "$peers" \
            --listen-peer-urls "$url:2380" --initial-advertise-peer-urls "$url:2380" \
            --listen-client-urls "$url:2379" --advertise-client-urls "$url:2379" &
    done
}

start_postgresql() {
    initdb -D primary -U postgres -A trust --locale=C -E UTF8
    echo 'host all,replication all all trust' >primary/pg_hba.conf
    postgres -D primary -k '' -h 127.1.0.1 -c jit=off -c 'synchronous_standby_names=*' &
    until pg_basebackup -h 127.1.0.1 -U postgres -D replica -R -c fast; do sleep 0.2; done
    postgres -D replica -k '' -h 127.1.0.2 -c jit=off &
}

start_zookeeper() {
    for n in 1 2 3; do
        mkdir "n$n"
        echo "$n" >"n$n/myid"
        printf '%s\n' tickTime=500 initLimit=10 syncLimit=4 "dataDir=/tmp/n$n" admin.enableServer=false \
            clientPort=2181 "clientPortAddress=127.1.0.$n" >"n$n.cfg"
        printf 'server.%s=127.1.0.%s:2888:3888\n' 1 1 2 2 3 3 >>"n$n.cfg"
        java -Xint -Xmx128m -XX:+UseSerialGC -cp /usr/share/java/zookeeper.jar \
            org.apache.zookeeper.server.quorum.QuorumPeerMain "n$n.cfg" &
    done
}

# A cluster that lacks a member still serves requests, with less work.
check_etcd() {
    for n in 1 2 3; do
        wget -qO- "http://127.1.0.$n:2379/health" | grep -q '"health":"true"' || return
    done
}

check_postgresql() {
    psql -h 127.1.0.1 -U postgres -Atc 'select sync_state from pg_stat_replication' | grep -qx sync
}

check_zookeeper() {
    for n in 1 2 3; do
        { echo srvr && sleep 0.5; } | nc "127.1.0.$n" 2181 | grep -qE 'Mode: (leader|follower)' || return
    done
}

trap 'tail servers.log' EXIT
"start_$1" >servers.log 2>&1
# The program creates a socket beside itself.
cp /workload /workload.json .
CHAOSRUN_SDK_LOCAL_OUTPUT=sdk.jsonl CHAOSRUN_SDK_LOCAL_SEED=1 ./workload &
until grep -qs antithesis_setup sdk.jsonl; do sleep 0.2; done
attempts=0
until "check_$1"; do
    [ $((attempts += 1)) -lt 50 ]
    sleep 0.2
done
./workload start
for seconds in "$2" "$3"; do
    sleep "$seconds"
    echo "[operations] $(grep -c '"op":"ok"' sdk.jsonl)"
done
# The check must not count as CPU time of the load.
sleep 0.5
"check_$1"
# An operation of unknown outcome has timed out or lost its connection.
grep -m 3 '"op":"info"' sdk.jsonl || echo '[healthy]'
