//! The controls in `scenarios/found`. Each differs from a failing variant only in the cause of its bug, so
//! it confirms that cause by passing.

use super::{scenario, sweep};

/// Declares a test for each scenario, given the names of its controls.
macro_rules! controls {
    ($($test:ident $name:literal { $($variant:literal),+ })*) => {
        const CONTROLLED: &[&str] = &[$($name),*];
        $(
            #[test]
            #[ignore = "downloads or builds its system"]
            fn $test() {
                for variant in [$($variant),+] {
                    sweep(&scenario(concat!("found/", $name)), variant, "1..3", 0);
                }
            }
        )*
    };
}

controls! {
    arq "arq" { "distrusted-result" }
    beanstalkd "beanstalkd" { "before-removal" }
    candystore "candystore" { "written-back", "unnamed-file" }
    canopydb "canopydb" { "grown-file" }
    celery "celery" { "closed-connection" }
    d_engine "d-engine" { "known-followers" }
    diskcache "diskcache" { "before-removal" }
    dqlite "dqlite" { "leader-only" }
    dramatiq "dramatiq" { "new-workers" }
    fjall "fjall" { "whole-pages" }
    galera "galera" { "synced-joiner" }
    garage_read_repair "garage-read-repair" { "nearest-replica" }
    hiqlite "hiqlite" { "restarted-follower", "no-snapshot", "written-header", "whole-record" }
    jammdb "jammdb" { "no-pages" }
    kerberos "kerberos" { "before-promotion" }
    lsm "lsm" { "earlier-sync" }
    lz4 "lz4" { "large-file" }
    minio "minio" { "patient-client" }
    minio_missing "minio-missing" { "earlier-release" }
    openldap_replication "openldap-replication" { "frequent-checkpoints" }
    opensmtpd "opensmtpd" { "synchronous-disk" }
    persy "persy" { "no-pages" }
    pysyncobj "pysyncobj" { "old-dump", "guarded-commit", "unknown-outcome" }
    qpdf "qpdf" { "failed-rename" }
    r_nacos "r-nacos" { "follower" }
    r_nacos_log "r-nacos-log" { "no-boundary" }
    seaweedfs "seaweedfs" { "late-reply" }
    skiff "skiff" { "slow-network", "one-follower" }
    tansu "tansu" { "one-connection" }
    taskiq "taskiq" { "patched" }
    tdb "tdb" { "no-pages" }
    tkrzw "tkrzw" { "explicit-sync" }
    unqlite "unqlite" { "written-back" }
    xapian "xapian" { "synced-directories" }
    zodb "zodb" { "new-file-in-place", "written-back" }
    zookeeper "zookeeper" { "intact-snapshot" }
}

/// The parent module runs the controls of these with more seeds.
const TOLD_APART: &[&str] = &["etcd-snapshot", "mariadb-alter-table"];

#[test]
fn each_distributed_bug_and_broken_promise_has_one() {
    let page = include_str!("../../../docs/BUGS.md");
    let (_, tables) = page.split_once("\n### Distributed bugs\n").unwrap();
    let (tables, _) = tables.split_once("\n### Other bugs\n").unwrap();
    let files = Vec::from_iter(
        tables
            .split('`')
            .filter_map(|code| code.strip_suffix(".kdl")),
    );
    assert!(files.len() >= 29, "{files:?}");
    for file in files {
        assert!(
            CONTROLLED.contains(&file) || TOLD_APART.contains(&file),
            "{file}"
        );
    }
}
