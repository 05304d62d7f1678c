#!/bin/sh
# `tests.sh load` publishes a few events. `tests.sh check` verifies that all accepted ones are delivered.
set -u
cd "${TMPDIR:-/tmp}" || exit
: >>sent
: >>accepted

new_event() {
  read -r id </proc/sys/kernel/random/uuid
  echo "$id" >>sent
}

publish() {
  timeout 10 wget -qO /dev/null --post-data '{"type":"order.paid"}' "$WEBHOOKS_URL/events/$1" &&
    echo "$1" >>accepted
}

# Prints the IDs that the file $1 has and the file $2 lacks.
missing() {
  awk -v other="$2" 'FILENAME == other { have[$1]; next } !($1 in have)' "$2" "$1"
}

load() {
  for _ in 1 2 3 4; do
    new_event
    for _ in 1 2 3; do
      publish "$id" && break
      sleep 1
    done
    sleep 0.4
  done
}

# Repeats the command $1 until it prints nothing. Fails with the message $2 after 30 s without progress.
settle() {
  stalls=0 before=
  while pending=$("$1"); [ -n "$pending" ]; do
    if [ "$pending" = "$before" ]; then stalls=$((stalls + 1)); else stalls=0; fi
    if [ "$stalls" -ge 10 ]; then
      printf '%s:\n%s\n' "$2" "$pending" | head -n 10
      exit 1
    fi
    before=$pending
    sleep 3
  done
}

unaccepted() {
  for id in $(missing sent accepted); do publish "$id" || break; done
  missing sent accepted
}

undelivered() {
  timeout 10 wget -qO delivered "$RECEIVER_URL/deliveries" || : >delivered
  missing accepted delivered
}

check() {
  new_event
  settle unaccepted "events that the service does not accept"
  settle undelivered "accepted events that are not delivered"
}

case $1 in
  load) load ;;
  check) check ;;
  *) exit 2 ;;
esac
