# shellcheck shell=bash
# Usage: source images.sh REGISTRY PROJECT USER
#
# Functions that make images from Debian's packages and push them as REGISTRY/PROJECT/NAME:1.
# Sourcing this file enters a temporary directory, which is removed on exit.
set -euo pipefail
if [[ -z $1 || $1 == -* || $1 == *" "* ]]; then
    echo "usage: $0 REGISTRY, such as localhost:5000" >&2
    exit 64
fi
for tool in apt-get umoci skopeo; do
    command -v "$tool" >/dev/null || { echo "install $tool first" >&2 && exit 69; }
done
registry=$1 project=$2 user=$3
verify=true
[[ $registry =~ ^(localhost|127\.0\.0\.1)(:|/|$) ]] && verify=false
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
cd -- "$work"
umask 022
debian=$work/debian
libraries=$debian/lib/x86_64-linux-gnu:$debian/usr/lib/x86_64-linux-gnu
postgres=usr/lib/postgresql/15
# Fixed dates give the same digests for the same packages.
date=2024-01-01T00:00:00Z

# Unpacks packages and their dependencies, except for large ones that no image loads.
unpack() {
    apt-get install --simulate --no-install-recommends -o Dir::State::status=/dev/null \
        -o Dir::Cache::pkgcache= "$@" |
        awk '$1 == "Inst" && $2 !~ /llvm|libz3|perl|locales|l10n/ { print $2 }' |
        xargs apt-get download -qq -o APT::Sandbox::User=root
    for package in ./*.deb; do
        dpkg-deb --extract "$package" "$debian"
    done
}

# Starts an image in `tree` with busybox, the given paths and the libraries that they need.
start() {
    rm -rf tree
    mkdir -p tree/{etc,lib/x86_64-linux-gnu,lib64,tmp}
    chmod 1777 tree/tmp
    (cd "$debian" && cp --archive --parents bin/busybox "$@" "$work/tree")
    cp "$debian/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" tree/lib64
    # Python's threads load this one at run time.
    cp "$debian/lib/x86_64-linux-gnu/libgcc_s.so.1" tree/lib/x86_64-linux-gnu
    find tree -type f \( -path '*bin/*' -o -name '*.so' \) -print0 |
        xargs -0 -n 1 tree/lib64/ld-linux-x86-64.so.2 --library-path "$libraries" --list |
        sed -n 's/^\tlib.* => \(.*\) (0x.*/\1/p' | sort -u | xargs -d '\n' cp -t tree/lib/x86_64-linux-gnu
    for applet in $(tree/bin/busybox --list); do
        [[ $applet == busybox ]] || ln -s busybox "tree/bin/$applet"
    done
    printf 'root:x:0:0::/:/bin/sh\n%s:x:1000:1000::/tmp:/bin/sh\n' "$user" >tree/etc/passwd
    printf 'root:x:0:\n%s:x:1000:\n' "$user" >tree/etc/group
}

# Without byte code, each start of Python would compile the standard library.
compile_python() {
    LD_LIBRARY_PATH=$libraries "$debian/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" \
        "$debian/usr/bin/python3.11" -I -m compileall -q -s tree -p / -x sitecustomize \
        --invalidation-mode unchecked-hash tree/usr/lib
}

# push NAME DIRECTORY OPTION...: pushes `tree` with a working directory that the image's user owns.
push() {
    local name=$1 directory=$2
    local tar=(tar --file layer.tar --directory tree --sort=name --numeric-owner --mtime="$date")
    shift 2
    mkdir -p "tree$directory"
    "${tar[@]}" --create --owner=0 --group=0 --exclude=".$directory" .
    "${tar[@]}" --append --owner=1000 --group=1000 ".$directory"
    umoci new --image "layout:$name"
    umoci raw add-layer --image "layout:$name" --history.created "$date" layer.tar
    umoci config --image "layout:$name" --no-history --created "$date" --config.user "$user" \
        --config.workingdir "$directory" --config.env "PATH=/$postgres/bin:/usr/sbin:/usr/bin:/bin" "$@"
    skopeo copy --quiet --dest-tls-verify="$verify" "oci:layout:$name" "docker://$registry/$project/$name:1"
    echo "pushed $registry/$project/$name:1"
}

umoci init --layout layout
