#!/bin/bash
# Makes the shop's images from Debian's packages and pushes them to a registry.
# Needs Debian 12 on x86-64 with current package lists, umoci and skopeo, but no root or container engine.
set -euo pipefail
if [[ $# != 1 || $1 == -* ]]; then
    echo "usage: $0 REGISTRY, such as localhost:5000" >&2
    exit 64
fi
for tool in apt-get umoci skopeo; do
    command -v "$tool" >/dev/null || { echo "install $tool first" >&2 && exit 69; }
done
registry=$1
verify=true
[[ $registry =~ ^(localhost|127\.0\.0\.1)(:|/|$) ]] && verify=false
here=$(realpath -- "$(dirname -- "$0")")
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
cd -- "$work"
umask 022
debian=$work/debian
libraries=$debian/lib/x86_64-linux-gnu:$debian/usr/lib/x86_64-linux-gnu
postgres=usr/lib/postgresql/15
# Fixed dates give the same digests for the same packages.
date=2024-01-01T00:00:00Z

# Unpacks packages and their dependencies, except for large ones that the shop never loads.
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
    printf 'root:x:0:0::/:/bin/sh\nshop:x:1000:1000::/tmp:/bin/sh\n' >tree/etc/passwd
    printf 'root:x:0:\nshop:x:1000:\n' >tree/etc/group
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
    umoci config --image "layout:$name" --no-history --created "$date" --config.user shop \
        --config.workingdir "$directory" --config.env "PATH=/$postgres/bin:/usr/sbin:/usr/bin:/bin" "$@"
    skopeo copy --quiet --dest-tls-verify="$verify" "oci:layout:$name" "docker://$registry/shop/$name:1"
    echo "pushed $registry/shop/$name:1"
}

unpack busybox nginx postgresql-15 python3-psycopg2 redis-server
umoci init --layout layout

start "$postgres"/bin/{initdb,pg_isready,postgres} "$postgres"/lib/{dict_snowball,plpgsql}.so \
    usr/share/postgresql/15 usr/share/zoneinfo/{Etc/UTC,UTC}
install "$here/db/start.sh" tree
data=/var/lib/postgresql/data
push db "$data" --config.entrypoint /start.sh --config.env "PGDATA=$data" --config.env TZ=UTC \
    --config.volume "$data" --config.stopsignal SIGINT

# redis-server is a link to the other program.
start usr/bin/redis-{server,check-rdb}
push cache /data --config.entrypoint redis-server

start "$postgres/bin/psql"
install "$here/migrate/start.sh" tree
push migrate /shared --config.cmd /start.sh

start usr/bin/python3.11 usr/lib/{python3,python3.11}
install -m 644 "$here/web/shop.py" tree
# Without byte code, each start would compile the standard library.
LD_LIBRARY_PATH=$libraries "$debian/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" "$debian/usr/bin/python3.11" \
    -I -m compileall -q -s tree -p / -x sitecustomize --invalidation-mode unchecked-hash tree/usr/lib
push web /shared --config.cmd python3.11 --config.cmd /shop.py

start usr/sbin/nginx
install -D -m 644 "$here/proxy/nginx.conf" tree/etc/nginx/nginx.conf
push proxy /var/lib/nginx --config.cmd nginx --config.stopsignal SIGQUIT

start
install "$here/client/start.sh" tree
install -D -t tree/opt/antithesis/test/v1/shop "$here"/client/tests/*
push client /client --config.cmd /start.sh
