# shellcheck shell=sh disable=SC2154
inject_fault() {
    start "$interrupted" env KEEP_RUNNING=1
    wait "$(cat "$work/group")"
    echo "$fault after the last step" >"$work/hit"
    strike
    recover
}
