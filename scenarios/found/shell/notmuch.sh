#!/bin/sh
# Tags a message, and compacts the database. Tags are stored nowhere else.
export NOTMUCH_CONFIG=/data/config
case $1 in
setup)
    mkdir -p mail/new mail/cur mail/tmp
    printf '[database]\npath=/data/mail\n' >config
    notmuch new
    printf 'From: a@a.test\nSubject: a\n\ntext\n' | notmuch insert +old
    ;;
run) notmuch compact ;;
check)
    notmuch new
    [ "$(notmuch count tag:old)" = 1 ] || { echo the tag is lost; exit 1; }
    ;;
esac
