# shellcheck shell=sh disable=SC2154
# The programs also change the directories of `each_outside`. In a mount namespace, copies take their place.
[ -n "${HAS_OWN_MOUNTS:-}" ] || HAS_OWN_MOUNTS=1 exec unshare -m sh "$0" "$@"

bind() {
    mkdir -p "$root$1" "$1" && mount --bind "$root$1" "$1" && : >"$work/bound" || exit 2
}

unbind() {
    [ ! -e "$work/bound" ] || umount "$1" 2>/dev/null
}
