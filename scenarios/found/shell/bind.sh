#!/bin/sh
# Starts BIND with one dynamic zone, and adds a record to it.
if [ ! -e test.zone ]; then
    printf '%s\n' '@ 60 SOA ns admin 1 60 60 60 60' '@ 60 NS ns' 'ns 60 A 127.0.0.1' >test.zone
fi
echo 'options { directory "/data"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; };
zone "test" { type primary; file "test.zone"; allow-update { 127.0.0.1; }; };' >/tmp/named.conf
/usr/sbin/named -g -4 -n 1 -c /tmp/named.conf >&2 &
sleep 2
printf '%s\n' 'server 127.0.0.1' 'zone test' 'add a.test 60 TXT yes' send | nsupdate -v
