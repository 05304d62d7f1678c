#!/bin/sh
# Two providers replicate each other, on the ports 1 and 2. Each accepts an entry while the other is down.
start() {
    mkdir -p "$1"
    printf '%s\n' 'include /etc/ldap/schema/core.schema' 'moduleload back_mdb' 'moduleload syncprov' \
        "serverID $1" 'database mdb' "directory /data/$1" 'suffix o=test' 'rootdn o=test' 'rootpw secret' \
        "syncrepl rid=1 provider=ldap://127.0.0.1:$((3 - $1)) searchbase=o=test" \
        ' type=refreshAndPersist retry="3 +"' 'multiprovider on' \
        'overlay syncprov' "syncprov-checkpoint ${CHECKPOINT:-100 10}" >"/tmp/$1"
    slapd -d 0 -f "/tmp/$1" -h "ldap://127.0.0.1:$1" &
    sleep 1
}
add() {
    printf 'dn: %s\nobjectClass: organization\n' "$2" | ldapadd -x -H "ldap://127.0.0.1:$1" -D o=test -w secret
}
has() { ldapsearch -x -H "ldap://127.0.0.1:$1" -b "$2" >/dev/null; }

case $1 in
setup) start 1 && add 1 o=test && start 2 ;;
# The file gives the fault a call to follow the reply.
run) start 1 && add 1 o=first,o=test && touch added && rm added ;;
check)
    start 2 && add 2 o=second,o=test && start 1 && sleep 10 && add 1 o=third,o=test && sleep 10
    has 1 o=first,o=test && has 1 o=second,o=test && has 2 o=third,o=test || exit
    has 2 o=first,o=test || { echo provider 2 has skipped an entry; exit 1; }
    ;;
esac
killall slapd
wait
