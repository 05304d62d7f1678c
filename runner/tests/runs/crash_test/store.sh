#!/bin/sh
# A counter that is saved in one of several ways: store.sh setup|check|WAY
set -e

overwrite() { dd of=log bs=4096 seek="$1" conv=notrunc status=none; }

# The first page of `log` has the number of the last record, and each later page has one record.
save() {
    case $1 in
    in-place) echo "$2" >counter && sync counter ;;
    unsynced-rename) echo "$2" >new && mv new counter && sync . ;;
    unsynced-directory) echo "$2" >new && sync new && mv new counter ;;
    retried-sync) echo "$2" >new && { sync new || sync new; } && mv new counter && sync . ;;
    safe-rename) echo "$2" >new && sync new && mv new counter && sync . ;;
    early-commit) echo "$2" | overwrite "$2" && echo "$2" | overwrite 0 && sync log ;;
    safe-commit) echo "$2" | overwrite "$2" && sync log && echo "$2" | overwrite 0 && sync log ;;
    esac
}

case $1 in
setup)
    echo 0 >counter
    yes 0 | head -c 16384 >log
    ;;
check)
    promised=$(tail -n 1)
    read -r committed <log
    record=$(dd if=log bs=4096 skip="$committed" status=none | head -n 1)
    [ "$record" = "$committed" ] || { echo "error: a committed record is missing" && exit 1; }
    read -r count <counter || { echo "error: the counter is empty" && exit 1; }
    [ $((count + committed)) -ge "${promised:-0}" ] || { echo "error: the counter is old" && exit 1; }
    ;;
*)
    for number in 1 2; do
        save "$1" $number
        echo $number
    done
    ;;
esac
