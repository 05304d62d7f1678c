#!/bin/sh
# `tests.sh load` makes a few reservations. `tests.sh check` compares them with the stock and the parcels.
set -u
cd "${TMPDIR:-/tmp}" || exit
: >>sent
: >>accepted

new_order() {
  read -r id </proc/sys/kernel/random/uuid
  echo "$id" >>sent
}

# The ID determines the product and the quantity, so a repeated request is the same.
reserve() {
  number=$((0x${1%%-*}))
  order="{\"sku\":\"sku-$((number % 200 + 1))\",\"quantity\":$((number % 3 + 1))}"
  timeout 10 wget -qO /dev/null --post-data "$order" "$API_URL/reservations/$1" && echo "$1" >>accepted
}

# Prints the IDs that the file $1 has and the file $2 lacks.
missing() {
  awk -v other="$2" 'FILENAME == other { have[$1]; next } !($1 in have)' "$2" "$1"
}

load() {
  for _ in 1 2 3 4; do
    new_order
    for _ in 1 2 3; do
      reserve "$id" && break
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
  for id in $(missing sent accepted); do reserve "$id" || break; done
  missing sent accepted
}

report() {
  timeout 10 wget -qO "$1" "$API_URL/reports/$1" && return
  echo "(the report $1 is unavailable)"
  return 1
}

lost() {
  report reservations && missing accepted reservations
}

# The columns are the SKU and the units that are received, available and reserved.
miscounted() {
  report stock && awk '$2 != $3 + $4' stock
}

unpacked() {
  report parcels && missing accepted parcels
}

check() {
  new_order
  settle unaccepted "reservations that the API does not accept"
  settle lost "accepted reservations that do not exist"
  settle miscounted "products whose stock does not add up"
  settle unpacked "accepted reservations without a parcel"
}

case $1 in
  load) load ;;
  check) check ;;
  *) exit 2 ;;
esac
