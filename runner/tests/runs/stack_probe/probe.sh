#!/bin/sh
# Usage: probe.sh SERVICE. Prints one line for each thing that this container sees.
service=$1

see() {
    name=$1
    shift
    echo "seen $service $name: $("$@" 2>/dev/null | tr -s ' \t\n' ' ' | sed 's/ $//')"
}

succeeds() {
    if "$@" >/dev/null; then echo yes; else echo no; fi
}

addresses() {
    nslookup -type=a "$1" | grep -A 1 '^Name:' | grep -c '^Address'
}

limit() {
    awk -v name="$1" 'index($0, name) == 1 { print $(NF - 2), $(NF - 1) }' /proc/1/limits
}

size() {
    df -k "$1" | awk 'NR == 2 { print $2 }'
}

sleep 3
see pid echo $$
see "open files" limit "Max open files"
see processes limit "Max processes"
see umask umask
# The real-time signals depend on what has started the container engine.
see signals sed -n -E 's/^(Sig(Blk|Ign):).*(.{7})$/\1 \3/p' /proc/self/status
see devices stat -c %a /dev/null /dev/urandom /dev/shm /tmp
see "other containers' processes" succeeds pidof httpd
if [ "$service" = sidecar ]; then
    see loopback succeeds wget -q -O - http://127.0.0.1/passwd
    for name in backend hidden; do see "name $name" addresses "$name"; done
else
    see user sh -c 'id -u; id -G | tr " " "\n" | sort -n'
    see directory pwd
    see hostname hostname
    see environment sh -c 'env | grep -E "^(PLAIN|EMPTY|HOME|HOSTNAME|PATH|FROM_IMAGE)=" | sort'
    see keepalive cat /proc/sys/net/ipv4/tcp_keepalive_time
    see /dev/shm size /dev/shm
    see /scratch size /scratch
    see "tmpfs mode" stat -c %a /scratch
    see volume stat -c %u:%g /data
    see "job's file" cat /data/note
    see modes stat -c '%n %a' /tree/empty /tree/private /tree/private/key /tree/tool
    see "nested mount" cat /data/nested/key
    for path in /data /tree /writable /etc; do see "writes $path" succeeds touch "$path/new"; done
    see "extra host" sh -c 'grep legacy /etc/hosts | cut -c 1-9'
    for name in web web.probe_front named storefront backend hidden replica probe-replica-2 included; do
        see "name $name" addresses "$name"
    done
    see "another service" succeeds wget -q -O - http://storefront/passwd
fi
echo "$service is done"
exec sleep 600
