//! The vocabulary of faults that hit one system call, connection or file.

use super::{COMMON, KeyDef, LASTING, NameKind, TARGET, ValueType, key};

const CONNECTION: &[KeyDef] = &[
    key(
        "to",
        ValueType::Names(NameKind::Selector),
        "The nodes that may be at the receiving end.",
    )
    .default("all"),
    key(
        "port",
        ValueType::Int(1, 65_535),
        "A port that one of the two ends must have.",
    ),
];

const PATH: &[KeyDef] = &[key(
    "path",
    ValueType::Text,
    "An absolute path or glob pattern. Of the matching files with data, the last modified one is damaged. \
     On a node that is down, that happens at the next boot, before the programs start.",
)
.required()];

fault!(
    CALL_HOLD,
    "call-hold",
    &["target"],
    true,
    "Puts one thread to sleep at a [system call](CALLS.md) while the others continue. It hits the trigger's \
     call, or else the next call of one of the targets.",
    [
        TARGET,
        &[key(
            "for",
            ValueType::DurationRange,
            "The duration, or a range for a random one."
        )
        .required()],
        COMMON
    ]
);

fault!(
    CALL_ERROR,
    "call-error",
    &["target"],
    true,
    "[Fails](CALLS.md#errors) one system call. It hits the trigger's call, or else the next \
     call of one of the targets that can return the error.",
    [
        TARGET,
        &[key(
            "error",
            ValueType::Choice(&[
                "EIO",
                "ENOSPC",
                "ENOLCK",
                "EINTR",
                "ENOBUFS",
                "ECONNREFUSED",
                "EMFILE",
                "short", "full"
            ]),
            "The error that the call returns. `short` transfers about half of the data, and `full` fills the \
             file's disk for a second."
        ).values_since(&[("short", 3), ("full", 4)])
        .required()],
        COMMON
    ]
);

fault!(
    CONNECTION_DELAY,
    "connection-delay",
    &["target"],
    true,
    "Delays one direction of the next TCP connection on which a target sends data.",
    [
        TARGET,
        CONNECTION,
        &[key("by", ValueType::Duration, "The added latency.").required()],
        LASTING,
        COMMON
    ]
);

fault!(
    CONNECTION_STALL,
    "connection-stall",
    &["target"],
    true,
    "Blocks one direction of the next TCP connection on which a target sends data.",
    [TARGET, CONNECTION, LASTING, COMMON]
);

fault!(
    CONNECTION_HOLD,
    "connection-hold",
    &["target"],
    true,
    "Holds back one direction of the next TCP connection or UDP flow on which a target sends data. All of it \
     arrives when the fault ends, even if the sender is gone by then.",
    [TARGET, CONNECTION, LASTING, COMMON]
);

fault!(
    CONNECTION_RESET,
    "connection-reset",
    &["target"],
    true,
    "Resets the next TCP connection on which a target sends data, and loses that data. On a server, this \
     delivers a request but loses its reply. `for` limits how long the fault waits for data.",
    [TARGET, CONNECTION, LASTING, COMMON]
);

fault!(
    CONNECTION_SPLIT,
    "connection-split",
    &["target"],
    true,
    "Delivers each message that a target sends over TCP in two parts, 10 ms apart. A message that fills \
     several packets is split in its last one. If all nodes are targets, so are those of loads.",
    [
        TARGET,
        CONNECTION,
        &[key(
            "at",
            ValueType::Int(1, 65_535),
            "The number of bytes in the first part. Without it, that differs from one message to the next.",
        )],
        LASTING,
        COMMON
    ]
);

fault!(
    HTTP_ERROR,
    "http-error",
    &["target"],
    true,
    "Answers the next HTTP or gRPC request that a target sends with [an error](CALLS.md#error-replies), and \
     closes its connection. `for` limits how long the fault waits for requests and their replies.",
    [
        TARGET,
        CONNECTION,
        &[
            key("status", ValueType::Int(400, 599), "The status code.").default("503"),
            key(
                "handled",
                ValueType::Bool,
                "Whether the server handles the request first."
            )
            .default("false"),
            key("times", ValueType::Int(1, 1_000), "The number of requests.").default("1"),
        ],
        LASTING,
        COMMON
    ]
);

fault!(
    SQL_ERROR,
    "sql-error",
    &["target"],
    true,
    "Fails the next statement on rows that a target sends to PostgreSQL or MySQL with \
     [a conflict](CALLS.md#error-replies), and rolls its transaction back. `for` limits how long the fault \
     waits for a statement.",
    [
        TARGET,
        CONNECTION,
        &[key(
            "deadlock",
            ValueType::Bool,
            "Whether PostgreSQL reports a deadlock instead of a serialization failure."
        )
        .default("false")],
        LASTING,
        COMMON
    ]
);

fault!(
    FILE_CORRUPT,
    "file-corrupt",
    &["target"],
    true,
    "Inverts bytes of a file.",
    [
        TARGET,
        PATH,
        &[
            key("offset", ValueType::Size, "The position of the first byte.").default("0B"),
            key("bytes", ValueType::Int(1, 1 << 20), "The number of bytes.").default("1"),
        ],
        COMMON
    ]
);

fault!(
    FILE_TRUNCATE,
    "file-truncate",
    &["target"],
    true,
    "Removes the end of a file.",
    [
        TARGET,
        PATH,
        &[key("by", ValueType::Size, "The amount to remove.").required()],
        COMMON
    ]
);

kinds! {
    /// The kinds of operation fault.
    OperationFaultKind {
        CallHold = CALL_HOLD, Disruption, "Holds one thread at a system call.", since 2;
        CallError = CALL_ERROR, Disruption, "Fails one system call.", since 2;
        ConnectionDelay = CONNECTION_DELAY, Disruption, "Delays one connection.", since 2;
        ConnectionStall = CONNECTION_STALL, Disruption, "Blocks one connection.", since 2;
        ConnectionReset = CONNECTION_RESET, Disruption, "Resets one connection.", since 2;
        FileCorrupt = FILE_CORRUPT, Targeted, "Corrupts a file.", since 2;
        FileTruncate = FILE_TRUNCATE, Targeted, "Truncates a file.", since 2;
        ConnectionHold = CONNECTION_HOLD, Targeted, "Delivers one connection's data late.", since 4;
        ConnectionSplit = CONNECTION_SPLIT, Targeted, "Delivers messages in parts.", since 5;
        HttpError = HTTP_ERROR, Targeted, "Answers an HTTP request with an error.", since 5;
        SqlError = SQL_ERROR, Targeted, "Fails a transaction with a conflict.", since 5;
    }
}
