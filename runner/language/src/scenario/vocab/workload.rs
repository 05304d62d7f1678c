//! The vocabulary of the `workload` block.

use super::fault::OPTIONAL;
use super::{FILE, ISOLATION_LEVELS, NameKind, SectionDef, TOLERATED_ANOMALIES, ValueType, key};

/// The values of `workload generator=`.
pub(crate) const GENERATORS: &[&str] = &[
    "register",
    "cas-register",
    "set",
    "counter",
    "bank",
    "list-append",
    "rw-register",
    "queue",
    "log",
    "unique-ids",
    "lock",
    "key-value",
    "commands",
];

/// Those of [`GENERATORS`] that send their operations to a client. The others drive a store on its node.
pub(crate) const CLIENT_GENERATORS: &[&str] = GENERATORS.split_at(GENERATORS.len() - 2).0;

/// The options that came later than their clients, each with its machine model.
pub(crate) const LATER_OPTIONS: &[(&str, u32)] = &[
    ("wait-aof", 3),
    ("cluster-replicas", 4),
    ("tls", 4),
    ("identity", 4),
];

static REQUEST: SectionDef = SectionDef {
    name: "request",
    doc: "The HTTP request for one operation of a workload. See \
     [HTTP templates](WORKLOADS.md#http-templates) for the placeholders.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The operation, such as `read`.",
        ),
        key("method", ValueType::Text, "The request method.").default("GET"),
        key(
            "path",
            ValueType::Text,
            "The path and query, starting with `/`.",
        )
        .default("/"),
        key("headers", ValueType::Map, "Request headers.").many(),
        key("body", ValueType::Text, "The request body."),
        key(
            "result",
            ValueType::Text,
            "A JSON pointer to the result in the response, such as `/data/0`. The default is the \
             whole response.",
        ),
        key(
            "error",
            ValueType::Text,
            "A JSON pointer to an error in a 2xx response, which makes the outcome unknown. The default is \
             `/error` or `/errors`.",
        ).since(3),
        key(
            "fail",
            ValueType::Ints(300, 599),
            "The status codes with which the server guarantees that the request had no effect.",
        ),
    ]],
};

pub(super) static WORKLOAD: SectionDef = SectionDef {
    name: "workload",
    doc: "A generator of operations, a client that sends them to servers, and the properties that \
     check the results. See [workloads](WORKLOADS.md).",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key("name", ValueType::Name(NameKind::Definition), "The name of the workload and of its history."),
        key("generator", ValueType::Choice(GENERATORS), "The kind of operations. The default is the name.")
            .values_since(&[("key-value", 3), ("commands", 3)]),
        key(
            "client",
            ValueType::Text,
            "`postgres`, `mysql`, `redis`, `etcd`, `zookeeper`, `nats`, `kafka`, `mongodb`, `s3`, `http`, \
             or the path of an adapter: relative on the host, or absolute in the guest.",
        ).values_since(&[("kafka", 4)]),
        key("on", ValueType::Names(NameKind::Selector), "The servers, which must hold the same data.")
            .default("all"),
        key("port", ValueType::Int(1, 65535), "The servers' port. The default is the protocol's usual one."),
        key("options", ValueType::Map, "The [client's options](WORKLOADS.md#clients).")
            .values_since(LATER_OPTIONS)
            .many(),
        key(
            "isolation",
            ValueType::Choice(&["read-uncommitted", "read-committed", "repeatable-read", "serializable"]),
            "The isolation level that an SQL client requests.",
        )
        .default("serializable"),
        key(
            "level",
            ValueType::Choice(ISOLATION_LEVELS),
            "The isolation level to check. The default depends on the client and on `isolation`.",
        ),
        key("allow", ValueType::Choices(TOLERATED_ANOMALIES), "Behaviors that do not count as violations."),
        key("concurrency", ValueType::Int(1, 100), "The number of connections.").default("6"),
        key(
            "timeout",
            ValueType::Duration,
            "The time after which an operation's outcome is unknown. `key-value` and `commands` wait for 30 \
             seconds, and then fail.",
        )
            .default("2s"),
        key(
            "keys",
            ValueType::Int(1, 1000),
            "The number of keys in use at a time. Drawn from the seed by default; a bank has 8.",
        ),
        key(
            "value-size",
            ValueType::Size,
            "The size of each stored value, up to 64 KiB. By default, sizes are mixed.",
        ),
        key(
            "transaction-size",
            ValueType::Int(1, 64),
            "The most steps in a transaction. Drawn from the seed by default.",
        ),
        key(
            "rate",
            ValueType::Rate,
            "The highest average rate of operations. Drawn from the seed by default.",
        ),
        key("reads", ValueType::Ratio, "The share of reads. Drawn from the seed by default."),
        key(
            "maintenance",
            ValueType::Bool,
            "Adds the client's [actions, wider data and the server's own check](WORKLOADS.md#maintenance).",
        ).since(3)
        .default("false"),
        key(
            "actions",
            ValueType::Names(NameKind::Free),
            "The workload's actions, instead of those of `maintenance`. `check` is the server's check.",
        ).since(3),
        key("request", ValueType::Named(&REQUEST), "A request template of the `http` client.").many(),
        key(
            "embedded",
            ValueType::Bool,
            "Runs the adapter on the servers' nodes, where faults hit it, as an embedded store needs.",
        )
        .default("false"),
        key(
            "packages",
            ValueType::Texts,
            "The Debian packages that the adapter needs. One named `*.py` also gets `python3`.",
        ),
        key("file", ValueType::Block(&FILE), "A file for the adapter, or a client's `identity`.").many(),
        key("env", ValueType::Map, "The adapter's environment variables.").many(),
        key("command", ValueType::Texts, "For `key-value`: the adapter and arguments, instead of `client`."),
        key(
            "operations",
            ValueType::Int(1, 100_000),
            "For `key-value`: the length of the load, after which the run ends. By default, it goes on.",
        ),
        key("setup", ValueType::Text, "For `commands`: a shell command that runs before any fault."),
        key("run", ValueType::Text, "For `commands`: the shell command that faults interrupt."),
        key("check", ValueType::Text, "For `commands`: a shell command that must succeed afterwards."),
        key(
            "directory",
            ValueType::Text,
            "For `key-value` and `commands`: the store's directory. The default is the node's first mount.",
        ),
        key("image", ValueType::Path, "For those two: a container image to run in, instead of `packages`."),
        key("chroot", ValueType::Text, "For those two: a directory in the guest that becomes their root."),
        key(
            "root",
            ValueType::Choice(&["auto", "memory", "disk"]),
            "For those two: where the node stores their files, as for a [guest](#guest).",
        ),
        OPTIONAL,
    ]],
};
