#!/bin/sh
# `setup` creates a configuration database, `run` changes a setting in it, and `check` reads that.
ldap() { "ldap$1" -x -H ldap://127.0.0.1 -D cn=config -w secret ${2:+-b "$2" -s base}; }

if [ "$1" = setup ]; then
    printf '%s\n' 'dn: cn=config' 'objectClass: olcGlobal' '' 'dn: olcDatabase={0}config,cn=config' \
        'objectClass: olcDatabaseConfig' 'olcRootPW: secret' | /usr/sbin/slapadd -n 0 -F .
    exit
fi
/usr/sbin/slapd -d 0 -h ldap://127.0.0.1 -F . >&2 &
sleep 1
if [ "$1" = run ]; then
    printf '%s\n' 'dn: cn=config' 'replace: olcIdleTimeout' 'olcIdleTimeout: 77' | ldap modify >&2 &&
        echo changed
    # Gives the fault a call to follow the reply.
    touch /data/done && rm /data/done
elif grep -q changed; then
    ldap search cn=config | grep 'olcIdleTimeout: 77' || { echo "the change is lost"; exit 1; }
fi
