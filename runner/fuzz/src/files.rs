//! Targets for files and connections.
//!
//! Each body returns an error if its input was refused, so that tests can tell how far an input got.

mod archives;
mod cluster;
mod document;
mod evidence;
mod gdb;
mod jobs;
mod reports;
mod search;
mod store;
mod stored;
#[cfg(test)]
mod tests;
mod text;

use chaosrun::campaign::fuzz::FuzzResult;

use crate::FuzzTarget;

/// All targets of this module.
pub const TARGETS: &[FuzzTarget] = &[
    KDL,
    TOML,
    LOCK,
    COMPOSE,
    HISTORY,
    SDK_LINES,
    STORE,
    SHELL_WORDS,
    TEST_RESULTS,
    REQUESTS,
    IMAGE_LAYERS,
    IMAGE_ARCHIVE,
    ROOT_DISK,
    DEBIAN,
    GDB,
    REQUEST_NAMES,
    WORKER_MESSAGES,
    PLAN,
    RECORDING,
    SNAPSHOT_FILE,
    SEARCH_STATE,
    WORKER_JOB,
    WORKER_RESULT,
];

/// Scenarios in KDL, formatted and compiled.
pub const KDL: FuzzTarget = FuzzTarget {
    name: "kdl",
    run: |input| drop(text::kdl(input)),
    seeds: text::kdl_seeds,
    max_len: 8192,
    test_runs: 200,
};

/// Scenarios in TOML, formatted and compiled.
pub const TOML: FuzzTarget = FuzzTarget {
    name: "toml",
    run: |input| drop(text::toml(input)),
    seeds: text::toml_seeds,
    max_len: 8192,
    test_runs: 200,
};

/// The locks of scenarios.
pub const LOCK: FuzzTarget = FuzzTarget {
    name: "lock",
    run: |input| drop(text::lock(input)),
    seeds: text::lock_seeds,
    max_len: 4096,
    test_runs: 1000,
};

/// Compose files with their overrides and variables, compiled.
pub const COMPOSE: FuzzTarget = FuzzTarget {
    name: "compose",
    run: |input| drop(text::compose(input)),
    seeds: text::compose_seeds,
    max_len: 8192,
    test_runs: 500,
};

/// History files, through every checker.
pub const HISTORY: FuzzTarget = FuzzTarget {
    name: "history",
    run: |input| drop(evidence::history(input)),
    seeds: evidence::history_seeds,
    max_len: 4096,
    test_runs: 3000,
};

/// The SDK's JSON lines and messages, through to verdicts and reports.
pub const SDK_LINES: FuzzTarget = FuzzTarget {
    name: "sdk_lines",
    run: |input| drop(evidence::sdk_lines(input)),
    seeds: evidence::sdk_seeds,
    max_len: 8192,
    test_runs: 100,
};

/// JUnit XML, TAP and the output of test runners.
pub const TEST_RESULTS: FuzzTarget = FuzzTarget {
    name: "test_results",
    run: reports::test_results,
    seeds: reports::test_results_seeds,
    max_len: 4096,
    test_runs: 3000,
};

/// TCP streams, through the decoders of requests.
pub const REQUESTS: FuzzTarget = FuzzTarget {
    name: "requests",
    run: reports::requests,
    seeds: reports::requests_seeds,
    max_len: 16384,
    test_runs: 3000,
};

/// An adapter's replies, and the steps of a store's driver through to a verdict.
pub const STORE: FuzzTarget = FuzzTarget {
    name: "store",
    run: |input| drop(store::store(input)),
    seeds: store::store_seeds,
    max_len: 4096,
    test_runs: 200,
};

/// The commands of a crash test, split into words.
pub const SHELL_WORDS: FuzzTarget = FuzzTarget {
    name: "shell_words",
    run: |input| chaosrun::debug::fuzz::split_command(&String::from_utf8_lossy(input)),
    seeds: || vec![br#"'./a b' x; ./a\ b && sh -c "cat c" ; . "$(dirname "$0")/l b""#.to_vec()],
    max_len: 512,
    test_runs: 2000,
};

/// The layers of a container image, through to a root file system.
pub const IMAGE_LAYERS: FuzzTarget = FuzzTarget {
    name: "image_layers",
    run: |input| drop(archives::layers(input)),
    seeds: archives::layer_seeds,
    max_len: 4096,
    test_runs: 1000,
};

/// The EROFS root disks in recordings.
pub const ROOT_DISK: FuzzTarget = FuzzTarget {
    name: "root_disk",
    run: |input| drop(archives::root_disk(input)),
    seeds: archives::root_disk_seeds,
    max_len: 16384,
    test_runs: 1000,
};

/// OCI and Docker archives.
pub const IMAGE_ARCHIVE: FuzzTarget = FuzzTarget {
    name: "image_archive",
    run: |input| drop(archives::image(input)),
    seeds: archives::image_seeds,
    max_len: 8192,
    test_runs: 1000,
};

/// Package lists, Release files and packages.
pub const DEBIAN: FuzzTarget = FuzzTarget {
    name: "debian",
    run: |input| drop(archives::debian(input)),
    seeds: archives::debian_seeds,
    max_len: 8192,
    test_runs: 5000,
};

/// gdb's packets, conditions and monitor commands.
pub const GDB: FuzzTarget = FuzzTarget {
    name: "gdb",
    run: |input| drop(gdb::session(input)),
    seeds: gdb::seeds,
    max_len: 1024,
    test_runs: 100,
};

/// The names of the requests that guests send, and the errors of their databases.
pub const REQUEST_NAMES: FuzzTarget = FuzzTarget {
    name: "request_names",
    run: |input| {
        let name = chaosrun_vmm::trace::TracedRequest::of(input).map(|it| it.name);
        assert!(name.is_none_or(|it| it.is_ascii() && it.len() <= 128));
        if let Some((offset, conflict)) =
            chaosrun_vmm::world::SqlConflict::for_postgres(input, false)
        {
            assert!(
                input[offset..].starts_with(&conflict[..5])
                    && offset + conflict.len() <= input.len()
            );
        }
        let conflict = chaosrun_vmm::world::SqlConflict::for_mysql(input, 11);
        assert!(conflict.is_none_or(|it| it.len() == 11 + input.len()));
    },
    seeds: || {
        let seeds: [&[u8]; 7] = [
            b"\0\0\x01\x01\x04\0\0\0\x01\x83",
            b"E\0\0\0\x23SERROR\0VERROR\0C42601\0Msyntax.\0\0",
            b"\x09\0\0\x01\xff\x28\x04#42000",
            b"POST /api/v1/orders/7?a=b HTTP/1.1\r\n",
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
            b"P\0\0\0\x20s\0INSERT INTO \"t\"(a) SELECT 'b'\0",
            b"\x20\0\0\0\x03UPDATE `t` SET a = 1",
        ];
        seeds.map(Vec::from).into()
    },
    max_len: 1024,
    test_runs: 1000,
};

/// The messages between a coordinator and its workers.
pub const WORKER_MESSAGES: FuzzTarget = FuzzTarget {
    name: "worker_messages",
    run: |input| drop(jobs::messages(input)),
    seeds: jobs::message_seeds,
    max_len: 2048,
    test_runs: 10000,
};

/// Stored plans, through the fault injector and the checkers.
pub const PLAN: FuzzTarget = FuzzTarget {
    name: "plan",
    run: |input| drop(document::run(&evidence::PLANS, input)),
    seeds: || document::seeds(&evidence::PLANS),
    max_len: document::MAX_LEN,
    test_runs: 300,
};

/// Recordings, replayed.
pub const RECORDING: FuzzTarget = FuzzTarget {
    name: "recording",
    run: |input| drop(document::run(&stored::RECORDINGS, input)),
    seeds: || document::seeds(&stored::RECORDINGS),
    max_len: document::MAX_LEN,
    test_runs: 300,
};

/// Snapshot files apart from the state of their machines, resumed.
pub const SNAPSHOT_FILE: FuzzTarget = FuzzTarget {
    name: "snapshot_file",
    run: |input| drop(document::run(&stored::SNAPSHOTS, input)),
    seeds: || document::seeds(&stored::SNAPSHOTS),
    max_len: document::MAX_LEN,
    test_runs: 300,
};

/// The checkpoints of searches, continued.
pub const SEARCH_STATE: FuzzTarget = FuzzTarget {
    name: "search_state",
    run: |input| drop(document::run(&search::CHECKPOINTS, input)),
    seeds: || document::seeds(&search::CHECKPOINTS),
    max_len: document::MAX_LEN,
    test_runs: 300,
};

/// The jobs that a worker receives, executed.
pub const WORKER_JOB: FuzzTarget = FuzzTarget {
    name: "worker_job",
    run: |input| drop(document::run(&jobs::JOBS, input)),
    seeds: || document::seeds(&jobs::JOBS),
    max_len: document::MAX_LEN,
    test_runs: 200,
};

/// The results that a coordinator or `merge` receives, admitted and reported.
pub const WORKER_RESULT: FuzzTarget = FuzzTarget {
    name: "worker_result",
    run: |input| drop(document::run(&jobs::RESULTS, input)),
    seeds: || document::seeds(&jobs::RESULTS),
    max_len: document::MAX_LEN,
    test_runs: 300,
};

/// Divides an input that has several parts. Unlike a length prefix, it survives insertions.
const SEPARATOR: &[u8] = b"\n%%\n";

fn split_parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) = input
        .windows(SEPARATOR.len())
        .position(|bytes| bytes == SEPARATOR)
    {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// The item that a number from the input selects.
fn pick<T>(items: &[T], number: impl Into<usize>) -> &T {
    &items[number.into() % items.len()]
}
