#!/bin/sh
# `setup` saves two messages, `run` adds one and purges the second, and `check` looks for the first.
cat >/tmp/conf <<END
dovecot_config_version = 2.4.0
dovecot_storage_version = 2.4.0
mail_driver = mdbox
mail_path = /data/mail
mail_uid = 65534
mail_gid = 65534
default_internal_user = nobody
default_internal_group = nogroup
default_login_user = nobody
stats_writer_socket_path =
log_path = /dev/stderr
ssl = no
END
export USER=nobody HOME=/data
admin() { verb=$1; shift; doveadm -c /tmp/conf "$verb" --no-userdb-lookup "$@"; }
save() { printf 'Subject: m%s\n\ntext\n' "$1" | admin save; }

case $1 in
setup) chmod 777 /data && save 1 && save 2 ;;
run) save 3 && admin expunge mailbox INBOX subject m2 && admin purge ;;
check)
    # The first access only notices the damage.
    for _ in 1 2 3; do admin fetch text all; done | grep 'Subject: m1' || ! echo the message is lost
    ;;
esac
