# shellcheck shell=sh disable=SC2154
strike() {
    stop_programs
}

recover() {
    :
}
