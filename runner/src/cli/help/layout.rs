//! The tables behind `--help`: the group of each command, and the section and order of each option.
//!
//! A test fails until a new command or option has a place here.

/// The headings of `chaosrun -h`, with their commands in order.
pub(super) const SHORT_GROUPS: &[(&str, &[&str])] = &[
    (
        "Find failures",
        &["new", "check", "run", "explore", "crash-test", "resume"],
    ),
    (
        "Fix them",
        &[
            "findings",
            "triage",
            "minimize",
            "reproduce",
            "debug",
            "check-fix",
        ],
    ),
];

/// The options that `-h` lists, for the commands where those are not the section [`MAIN`].
pub(super) const SHORT_OPTIONS: &[(&str, &str)] = &[
    (
        "run",
        "seed seeds for out fail-fast record load check filterset junit jobs",
    ),
    (
        "explore",
        "for cpu stop-after out dashboard discard-findings load check filterset junit jobs",
    ),
    (
        "crash-test",
        "setup run check adapter for out packages file env filesystem jobs",
    ),
];

/// The headings of `chaosrun --help`, with their commands in order.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    (
        "Write scenarios",
        &["new", "import", "check", "fmt", "lock", "list", "plan"],
    ),
    (
        "Run and search",
        &[
            "crash-test",
            "run",
            "explore",
            "resume",
            "dashboard",
            "check-determinism",
        ],
    ),
    ("Large campaigns", &["worker", "merge"]),
    (
        "Investigate failures",
        &[
            "findings",
            "reproduce",
            "check-fix",
            "events",
            "minimize",
            "triage",
            "causes",
            "whatif",
            "debug",
            "shell",
            "files",
            "coverage",
            "profile",
            "history",
        ],
    ),
    ("Recordings and snapshots", &["info", "pack", "snapshot"]),
    (
        "Machines and the host",
        &["boot", "dlog", "kvm-trace", "artifact", "doctor"],
    ),
    (
        "Reference",
        &["explain", "schema", "sdk", "completions", "man"],
    ),
];

/// The heading of a command's most important options, which clap prints first.
pub(super) const MAIN: &str = "Options";

/// A heading, and the long names of its options in order, separated by spaces.
type Section = (&'static str, &'static str);

const SUITE: Section = ("Your own tests", "load check");
const SELECTION: Section = ("Scenario selection", "filterset partition");
const REPORTS: Section = (
    "Reports",
    "junit junit-strict junit-undecided-is-error json-report ctrf message-format color",
);
const WORKERS: Section = ("Workers", "on lease audit creds tls-ca tls-cert tls-key");
const SEARCH_EXECUTION: Section = (
    "Execution",
    "jobs check-determinism boot interpret no-build no-sandbox",
);
const REPLAY_EXECUTION: Section = ("Execution", "jobs boot no-build no-sandbox");
const TRACE_FILTERS: Section = ("Filters", "events exclude thread ignore-host-exits");
const MACHINE: Section = (
    "Machine",
    "memory vcpus cmdline interleave avx2 machine-model",
);

/// Shared arguments that mean something else in one command: command, id, value name and help.
pub(super) const REWORDED: &[(&str, &str, &str, &str)] = &[
    (
        "check-determinism",
        "kernel",
        "SCENARIO|KERNEL",
        "A scenario file, a directory of scenarios, or a kernel as for `chaosrun boot`",
    ),
    (
        "check-fix",
        "recording",
        "RECORDING",
        "The directory of a finding or a run, or a recording",
    ),
    (
        "boot",
        "seed",
        "N",
        "The seed of all random choices [default: 0]",
    ),
];

/// The sections of a command, such as `run` or `snapshot take`.
pub(super) fn sections_of(path: &str) -> &'static [Section] {
    let found = LAYOUTS.iter().find(|(name, _)| *name == path);
    found.map_or(&[], |(_, sections)| sections)
}

/// Each command's sections. A command without an entry has no options.
const LAYOUTS: &[(&str, &[Section])] = &[
    (
        "run",
        &[
            (
                MAIN,
                "seed seeds for cpu out fail-fast canaries record snapshot follow dashboard \
                 findings discard-findings",
            ),
            SUITE,
            SELECTION,
            WORKERS,
            REPORTS,
            (
                "Execution",
                "jobs check-determinism boot engine interpret allow-nondeterminism patience no-build \
                 no-sandbox",
            ),
        ],
    ),
    (
        "crash-test",
        &[
            (MAIN, "setup run check adapter operations for cpu out print"),
            ("Programs", "packages suite image file program env timeout"),
            ("Faults", "faults filesystem disk sector-size seed"),
            (
                "Findings",
                "follow dashboard findings discard-findings record",
            ),
            WORKERS,
            REPORTS,
            SEARCH_EXECUTION,
        ],
    ),
    (
        "explore",
        &[
            (
                MAIN,
                "for cpu rounds wall-limit stop-after plateau out follow dashboard findings \
                 discard-findings fail-fast canaries record",
            ),
            SUITE,
            (
                "Search strategy",
                "mode techniques coverage branches islands epoch-instructions no-exchange seed search-seed",
            ),
            SELECTION,
            WORKERS,
            REPORTS,
            SEARCH_EXECUTION,
        ],
    ),
    (
        "resume",
        &[
            (
                MAIN,
                "for cpu rounds wall-limit stop-after follow dashboard findings discard-findings record",
            ),
            WORKERS,
            REPORTS,
            SEARCH_EXECUTION,
        ],
    ),
    (
        "minimize",
        &[
            (MAIN, "for keep property out discard-findings"),
            WORKERS,
            REPORTS,
            (
                "Execution",
                "jobs boot interpret allow-nondeterminism patience no-build no-sandbox",
            ),
        ],
    ),
    (
        "check-determinism",
        &[
            (MAIN, "runs seed"),
            (
                "Scenarios",
                "restore filterset partition jobs boot no-build",
            ),
            (
                "Kernels",
                "until for hash-every memory vcpus cmdline interleave avx2 machine-model engine pin",
            ),
            ("Workers", "on lease creds tls-ca tls-cert tls-key"),
            (
                "Execution",
                "interpret allow-nondeterminism patience no-sandbox",
            ),
        ],
    ),
    (
        "worker",
        &[(
            MAIN,
            "jobs name exit-when-idle creds tls-ca tls-cert tls-key no-sandbox",
        )],
    ),
    ("merge", &[(MAIN, "out findings jobs no-sandbox"), REPORTS]),
    ("findings", &[(MAIN, "suppress reason unsuppress json")]),
    (
        "boot",
        &[
            (MAIN, "until for seed save dlog hash-every"),
            MACHINE,
            (
                "Execution",
                "engine boot pin interpret allow-nondeterminism patience no-sandbox",
            ),
        ],
    ),
    (
        "check",
        &[(MAIN, "deny-warnings no-build message-format color")],
    ),
    ("plan", &[(MAIN, "json hash no-build message-format color")]),
    ("fmt", &[(MAIN, "check message-format color")]),
    ("import", &[(MAIN, "no-build message-format color")]),
    ("lock", &[(MAIN, "update no-build message-format color")]),
    (
        "list",
        &[(MAIN, "filterset partition message-format no-build")],
    ),
    ("dashboard", &[(MAIN, "listen")]),
    (
        "check-fix",
        &[(MAIN, "scenario"), REPORTS, REPLAY_EXECUTION],
    ),
    ("reproduce", &[(MAIN, "json"), REPLAY_EXECUTION]),
    (
        "events",
        &[
            (MAIN, "from until node grep all json color"),
            REPLAY_EXECUTION,
        ],
    ),
    (
        "triage",
        &[(MAIN, "format property sources json"), REPLAY_EXECUTION],
    ),
    (
        "causes",
        &[(MAIN, "property runs search-seed json"), REPLAY_EXECUTION],
    ),
    (
        "whatif",
        &[
            (
                MAIN,
                "without-fault with-fault at seed decides set scenario record json",
            ),
            REPLAY_EXECUTION,
        ],
    ),
    (
        "debug",
        &[(MAIN, "command gdb node json color"), REPLAY_EXECUTION],
    ),
    ("shell", &[(MAIN, "at json"), REPLAY_EXECUTION]),
    ("files", &[(MAIN, "at out json"), REPLAY_EXECUTION]),
    (
        "coverage",
        &[(MAIN, "lcov runs include json"), REPLAY_EXECUTION],
    ),
    (
        "profile",
        &[(MAIN, "from until folded json"), REPLAY_EXECUTION],
    ),
    ("info", &[(MAIN, "scenario events json")]),
    ("pack", &[(MAIN, "out"), REPLAY_EXECUTION]),
    (
        "snapshot take",
        &[(MAIN, "at out seed"), SELECTION, REPLAY_EXECUTION],
    ),
    ("snapshot info", &[(MAIN, "json")]),
    ("artifact list", &[(MAIN, "json")]),
    ("dlog diff", &[(MAIN, "ignore-payloads ignore-times")]),
    (
        "kvm-trace live",
        &[
            (MAIN, "out pid duration buffer"),
            ("Filters", "events exclude no-children"),
        ],
    ),
    (
        "kvm-trace diff",
        &[
            (MAIN, "trace-a trace-b ignore-payloads context"),
            TRACE_FILTERS,
        ],
    ),
    ("kvm-trace stats", &[(MAIN, "json"), TRACE_FILTERS]),
    ("kvm-trace dump", &[TRACE_FILTERS]),
    ("kvm-trace export", &[(MAIN, "out"), TRACE_FILTERS]),
    (
        "history check",
        &[(MAIN, "model level total allow allow-vacuous name json")],
    ),
    ("new", &[(MAIN, "language")]),
    ("doctor", &[(MAIN, "full kernel json probe no-sandbox")]),
    ("schema", &[(MAIN, "write")]),
    ("sdk", &[(MAIN, "adapter")]),
];
