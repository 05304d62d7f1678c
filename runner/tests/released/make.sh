#!/bin/bash
# Usage: make.sh CHAOSRUN COMMIT
#
# Has the chaosrun of a release write one file of each format that it knows into the folder COMMIT. Run it
# once for each release, and never change the result: ../cli/released.rs opens it with every later build.
set -euo pipefail
chaosrun=$(realpath -- "${1:?usage: make.sh CHAOSRUN COMMIT}")
here=$(realpath -- "$(dirname -- "$0")")
target=$here/${2:?usage: make.sh CHAOSRUN COMMIT}

# The files name the folder that they were made in.
work=/tmp/chaosrun-fixtures
mkdir -- "$work" "$target"
trap 'rm -rf -- "$work"' EXIT
cd -- "$work"
export XDG_CACHE_HOME=$work/cache
cp -- "$here"/{scenario,plan}.kdl .
gcc -nostdlib -static -s -Wl,-N,-Ttext=0x100000,--build-id=none,--no-warn-rwx-segments \
    -o guest.elf "$here/guest.s"
chmod -x guest.elf

# Exit code 1 is the failure that the scenario is about.
fails() { "$chaosrun" "$@" || (($? == 1)); }

"$chaosrun" plan plan.kdl --json >plan.json
"$chaosrun" boot ./guest.elf --memory 32MiB --for 1ms --dlog boot.dlog >boot.console
fails scenario.kdl --out run
cp -- {scenario,plan}.kdl guest.elf plan.json boot.{dlog,console} run/{report.json,events.jsonl} "$target"

# The first release has no other formats.
"$chaosrun" help reproduce >/dev/null 2>&1 || exit 0
cp run/recording.crr plain.crr
"$chaosrun" pack run -o packed.crr
"$chaosrun" snapshot take scenario.kdl --at 100ms -o run.snap
"$chaosrun" boot ./guest.elf --memory 32MiB --for 500us --keep machine.snap
fails explore scenario.kdl --out search --rounds 2 --branches 2 --stop-after 0
cp --parents -- {plain,packed}.crr {run,machine}.snap search/checkpoint.json \
    search/findings/*/{recording.crr,scenario.kdl} "$target"
