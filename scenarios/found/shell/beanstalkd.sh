#!/bin/sh
# `run` puts nine jobs, deletes six, and prints the others. `check` looks for those.
say() { printf '%b\r\nquit\r\n' "$1" | nc 127.0.0.1 11300; }
body() { printf %0900d "$1"; }

# Small log files bring the compaction forward.
beanstalkd -l 127.0.0.1 -b /data -f 0 -s 4096 -z 1000 >&2 &
until nc -z 127.0.0.1 11300 2>/dev/null; do sleep 0.1; done
if [ "$1" = run ]; then
    for job in 1 2 3 4 5 6 7 8 9; do
        say "put 0 0 60 900\r\n$(body $job)" | grep -q "INSERTED $job" || exit 1
        if [ $((job % 4)) = 1 ]; then echo $job; else say "delete $job" >&2; fi
    done
else
    while read -r job; do
        say "peek $job" | grep -q "$(body "$job")" || { echo "job $job is lost"; exit 1; }
    done
fi
