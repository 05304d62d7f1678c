# shellcheck shell=sh disable=SC2154
strike() {
    for bytes in 1048576 4096; do
        dd if=/dev/zero bs=$bytes >>"$root/filler" 2>/dev/null
    done
}

recover() {
    rm -f "$root/filler"
    sync
}
