//! Workloads that run large Debian programs, which execute much code only a few times.

use std::path::Path;
use std::process::Command;

use chaosrun_artifact as artifact;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};

use crate::{Workload, packages};

/// The commands use `chroot`, so running them natively needs a user namespace.
pub const WORKLOADS: [Workload; 7] = [
    (
        "SQLite: 100,000 rows, an index, a join",
        "./busybox chroot debian /usr/bin/sqlite3 :memory: 'create table t as select value a, \
         hex(value * 7919 % 100003) b from generate_series(1, 100000); create index i on t(b); \
         select count(*) from t x join t y on x.b = y.b'",
    ),
    (
        "jq: JSON of 50,000 objects",
        "./busybox chroot debian /usr/bin/jq -n \
         '[range(50000) | {a: ., b: [tostring]}] | tojson | fromjson | length'",
    ),
    (
        "start of Python, with asyncio",
        "./busybox chroot debian /usr/bin/python3 -B -c 'import asyncio, json'",
    ),
    (
        "start of a JVM",
        "java=/usr/lib/jvm/default-java; LD_LIBRARY_PATH=$java/lib \
         ./busybox chroot debian $java/bin/java -Xmx64m -XX:ActiveProcessorCount=1 --list-modules",
    ),
    (
        "OpenSSL: digest of 123 MiB",
        "./busybox chroot debian /usr/bin/openssl dgst -sha256 /usr/lib/jvm/default-java/lib/modules",
    ),
    (
        "OpenSSL: test of a prime of 1,279 bits",
        "digits=$(./busybox printf %0319d 0 | ./busybox tr 0 F); \
         ./busybox chroot debian /usr/bin/openssl prime -hex 7$digits",
    ),
    ("Go: 4,000 requests to a web server", "GOMAXPROCS=1 ./web"),
];

/// Copies the Debian packages and builds the Go server into `dir`.
pub fn build(dir: &Path) {
    let names = [
        "sqlite3",
        "jq",
        "python3",
        "default-jre-headless",
        "openssl",
    ]
    .map(str::to_owned);
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    let tree = artifact::packages::tree(&store, &names).expect("fetch the Debian packages");
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(tree.path).arg(dir.join("debian"));
    let (go, root) = packages::go();
    let mut go = Command::new(go);
    go.envs(root.map(|root| ("GOROOT", root)))
        .env("CGO_ENABLED", "0")
        .args(["build", "-o"])
        .arg(dir.join("web"))
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/benches/compare/web.go"
        ));
    for mut command in [copy, go] {
        assert!(
            command.status().is_ok_and(|status| status.success()),
            "{command:?}"
        );
    }
}
