#!/bin/sh
# Creates two synchronized Maildirs, and delivers a new message to each.
set -e
for box in a b; do
    mkdir -p $box/cur $box/new $box/tmp
    printf 'MaildirStore %s\nInbox /data/%s\n\n' $box $box
done >rc
printf '%s\n' 'Channel c' 'Far :a:' 'Near :b:' 'SyncState *' >>rc
printf 'Subject: 1\n\none\n' >a/new/1
mbsync -c rc c
printf 'Subject: 2\n\ntwo\n' >a/new/2
printf 'Subject: 3\n\nthree\n' >b/new/3
