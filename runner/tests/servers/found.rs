//! The failures of the scenarios in `scenarios/found`. Each scenario is a test of its own, so that
//! `.ci/nightly --status` shows which of them have failed for their stated reason lately.

use super::{scenario, sweep};

pub fn assert_fails(name: &str, variants: &[(&str, &str)]) {
    for (variant, expected) in variants {
        let text = sweep(&scenario(&format!("found/{name}")), variant, "1..3", 1);
        assert!(text.contains(expected), "{name}[{variant}]: {text}");
    }
}

/// Declares a test for each scenario, given a part of each variant's failure.
macro_rules! failures {
    ($($test:ident $name:literal { $($variant:literal => $expected:expr),+ })*) => {$(
        #[test]
        #[ignore = "downloads or builds its system"]
        fn $test() {
            assert_fails($name, &[$(($variant, $expected)),+]);
        }
    )*};
}

const LOST: &str = "an acknowledged write was lost";

failures! {
    hiqlite "hiqlite" {
        "restarted-leader" => "stale read",
        "old-mapping" => "although n1, n3 were healthy",
        "headerless-log" => "File exists",
        "missing-record" => "non-existent data"
    }
    seven_zip "7zip" { "7zip" => "the archive is lost" }
    apt "apt" { "apt" => "the mark is lost" }
    arq "arq" { "ignored-error" => "accepted jobs have not run" }
    beanstalkd "beanstalkd" { "affected" => "job 5 is lost" }
    bind "bind" { "bind" => "journal open failed" }
    brotli "brotli" { "brotli" => "the data is lost" }
    bup "bup" { "bup" => "hash mismatch" }
    candystore "candystore" {
        "compaction" => LOST,
        "rows" => "row index out of bounds",
        "new-file" => "data file header too short",
        "creation" => "invalid index file header"
    }
    canopydb "canopydb" { "failed-read" => LOST, "short-file" => "smaller than expected" }
    celery "celery" { "lost-reply" => "accepted jobs have not run" }
    cyrus "cyrus" { "cyrus" => "the key is lost" }
    d_engine "d-engine" { "lone-commit" => "was lost" }
    diskcache "diskcache" { "affected" => LOST }
    dma "dma" { "dma" => "an accepted message is lost" }
    docker_registry "docker-registry" { "docker-registry" => "invalid checksum digest" }
    dovecot "dovecot" { "dovecot" => "the message is lost" }
    dqlite "dqlite" { "repeated-write" => "is not linearizable" }
    dramatiq "dramatiq" { "lost-reply" => "accepted jobs have not run" }
    etcd_first_start "etcd-first-start" { "etcd-first-start" => "is not ready" }
    exiv2 "exiv2" { "exiv2" => "the image is lost" }
    fish "fish" { "wrong-sync" => "the variable is lost", "failed-read" => "the variable is lost" }
    fjall "fjall" { "torn-batch" => "ChecksumMismatch", "creation" => "AlreadyExists" }
    flac "flac" { "flac" => "the audio is lost" }
    galera "galera" {
        "unsynced-transfer" => "n2 is down with exit code 1",
        "extra-member" => "no write has succeeded"
    }
    gawk "gawk" { "gawk" => "the data is lost" }
    git_lfs "git-lfs" { "git-lfs" => "Files don't match" }
    gnupg "gnupg" { "gnupg" => "No public key" }
    gocryptfs "gocryptfs" { "gocryptfs" => "the key is lost" }
    got "got" { "got" => "refs/heads/main not found" }
    grub "grub" { "grub" => "the variable is lost" }
    heimdal "heimdal" { "heimdal" => "Unsupported replay op 0" }
    htpasswd "htpasswd" { "htpasswd" => "User old not found" }
    influxdb "influxdb" { "influxdb" => "the point is lost" }
    jammdb "jammdb" { "meta-page" => LOST, "failed-sync" => LOST, "creation" => "Did not find meta page" }
    jujutsu "jujutsu" { "jujutsu" => "Empty loose object file" }
    kea "kea" { "cleanup" => "an old lease is lost", "pid-file" => "Unable to read PID" }
    keepassxc "keepassxc" { "keepassxc" => "the database is lost" }
    kerberos "kerberos" { "load" => "Cannot find master key", "failed-write" => "Principal does not exist" }
    ladybug "ladybug" { "ladybug" => "the WAL file is corrupted" }
    logrotate "logrotate" { "logrotate" => "the log is lost" }
    lsm "lsm" { "affected" => LOST }
    lz4 "lz4" { "affected" => "the data is lost" }
    mbsync "mbsync" { "mbsync" => "incomplete journal entry" }
    minio "minio" { "undone-overwrite" => "read null" }
    minio_missing "minio-missing" { "offline-drives" => "read null" }
    minisign "minisign" { "minisign" => "the key is lost" }
    mnesia "mnesia" { "mnesia" => "the record is lost" }
    mosquitto "mosquitto" { "mosquitto" => "the message is lost" }
    movemail "movemail" { "movemail" => "a message is lost" }
    nats_stream_update "nats-stream-update" { "nats-stream-update" => "checksums do not match" }
    nebari "nebari" {
        "failed-write" => LOST,
        "failed-compaction" => "failed to fill whole buffer",
        "first-sync" => "No entries found"
    }
    neovim "neovim" { "neovim" => "the register is lost" }
    notmuch "notmuch" { "failed-sync" => "Rev file magic incorrect", "renames" => "the tag is lost" }
    nsd "nsd" { "nsd" => "contains bad header" }
    openldap "openldap" { "openldap" => "the change is lost" }
    openldap_replication "openldap-replication" { "affected" => "has skipped an entry" }
    opensmtpd "opensmtpd" { "affected" => "an accepted message is lost" }
    ostree "ostree" { "commit" => "Repository corruption", "prune" => "Repository corruption" }
    perl "perl" { "perl" => "the data is lost" }
    persy "persy" {
        "torn-record" => "which no write of it stored",
        "creation" => "failed to fill whole buffer"
    }
    procmail "procmail" { "procmail" => "the message is lost" }
    prometheus "prometheus" { "prometheus" => "the samples are lost" }
    pysyncobj "pysyncobj" {
        "snapshot-commits" => "was lost",
        "untrimmed-journal" => "is missing from a later read",
        "leader-changed" => "although its add was refused"
    }
    qpdf "qpdf" { "affected" => "the document is lost" }
    r_nacos "r-nacos" { "ignored-error" => "was lost" }
    r_nacos_log "r-nacos-log" { "boundary" => "was lost, and" }
    raft_engine "raft-engine" { "raft-engine" => LOST }
    rcs "rcs" { "rcs" => "the archive is lost" }
    redb "redb" { "redb" => "magic number mismatch" }
    rrdtool "rrdtool" { "rrdtool" => "is not an RRD file" }
    rsyslog "rsyslog" { "rsyslog" => "a new message is not forwarded" }
    skiff "skiff" { "stale-read" => "stale read", "full-restart" => "no write has succeeded" }
    sled "sled" { "failed-read" => LOST, "creation" => "failed to fill whole buffer" }
    softhsm "softhsm" { "softhsm" => "No slot with token" }
    ssh_keygen "ssh-keygen" { "ssh-keygen" => "key: No such file" }
    syslog_ng "syslog-ng" { "syslog-ng" => "a queued message is not sent" }
    taskiq "taskiq" { "idle-queue" => "accepted jobs have not run" }
    tdb "tdb" { "affected" => "beyond eof" }
    tdb_failed_read "tdb-failed-read" { "tdb-failed-read" => "the record is lost" }
    tkrzw "tkrzw" { "affected" => "NOT_FOUND_ERROR" }
    turso "turso" { "turso" => "file is not a database" }
    unqlite "unqlite" { "affected" => "Page playback error" }
    vim "vim" { "vim" => "the text is lost" }
    vorbiscomment "vorbiscomment" { "vorbiscomment" => "the audio is lost" }
    xapian "xapian" { "unsynced-rename" => "Block overwritten", "creation" => "DatabaseNotFoundError" }
    zip "zip" { "failed-read" => "No errors detected", "replacement" => "cannot find or open" }
    zodb "zodb" { "renames" => LOST, "unsynced-pack" => LOST }
    zookeeper "zookeeper" {
        "replaced-snapshot" => "and n3 disagree on key",
        "first-snapshot" => "ended with exit code 1"
    }
    zsh "zsh" { "zsh" => "the history is lost" }
}

#[test]
fn each_is_listed_in_the_manual_and_run_by_a_test() {
    let (page, tests) = (
        include_str!("../../../docs/BUGS.md"),
        concat!(include_str!("../servers.rs"), include_str!("found.rs")),
    );
    for entry in std::fs::read_dir(scenario("found").with_extension("")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        if let Some(name) = file.strip_suffix(".kdl") {
            assert!(page.contains(&format!("`{file}`")), "{file}");
            assert!(tests.contains(&format!("{name}\"")), "{file}");
        }
    }
}
