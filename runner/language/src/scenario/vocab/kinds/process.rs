//! The vocabulary of process faults, which affect programs inside a node.

use super::{COMMON, KeyDef, LASTING, NameKind, TARGET, ValueType, key};

/// The key that selects the affected process.
const PROCESS: &[KeyDef] = &[key(
    "process",
    ValueType::Name(NameKind::Process),
    "The guest whose process is affected. The default is all guests of the node.",
)];

fault!(
    PROCESS_KILL,
    "process-kill",
    &["target"],
    true,
    "Kills a program and all its descendants with SIGKILL.",
    [
        PROCESS,
        TARGET,
        &[key(
            "restart-after",
            ValueType::DurationRange,
            "The delay before the program restarts. Without it, the guest's `restart` policy \
             applies."
        ),],
        COMMON
    ]
);

fault!(
    PROCESS_PAUSE,
    "process-pause",
    &["target"],
    true,
    "Stops a program and all its descendants with SIGSTOP, and continues them later with SIGCONT.",
    [PROCESS, TARGET, LASTING, COMMON]
);

fault!(
    PROCESS_RESTART,
    "process-restart",
    &["target"],
    true,
    "Kills a program and all its descendants, and starts it again.",
    [
        PROCESS,
        TARGET,
        &[
            key(
                "grace",
                ValueType::Duration,
                "How long the program has to exit after `signal` before it is killed.",
            )
            .default("0"),
            key(
                "signal",
                ValueType::Choice(&["auto", "TERM", "INT", "QUIT", "HUP"]),
                "The signal that asks the program to exit. `auto` is an image's stop signal, or else TERM.",
            )
            .default("auto")
        ],
        COMMON
    ]
);

fault!(
    EXEC,
    "exec",
    &["target"],
    true,
    "Runs a command on nodes as an operator would, for example to add a member, vacuum a \
     database or check its health. The command must exit with code 0. Its output goes to the \
     node's console.",
    [
        TARGET,
        &[
            key(
                "command",
                ValueType::Texts,
                "The program and its arguments. [Placeholders](#names-and-addresses) are expanded."
            )
            .required(),
            key(
                "guest",
                ValueType::Name(NameKind::Process),
                "The guest whose user, environment and working directory the command gets. \
                 The default is the node's first guest."
            ),
            key(
                "may-fail",
                ValueType::Bool,
                "Whether a non-zero exit code is allowed."
            )
            .default("false"),
        ],
        COMMON
    ]
);

fault!(
    JOIN,
    "join",
    &["target"],
    true,
    "Starts the programs of `spare` nodes, which then add themselves to the cluster.",
    [TARGET, COMMON]
);

kinds! {
    /// The kinds of process fault.
    ProcessKind {
        ProcessKill = PROCESS_KILL, Disruption, "Kills a process.";
        ProcessPause = PROCESS_PAUSE, Disruption, "Freezes a process.";
        ProcessRestart = PROCESS_RESTART, Disruption, "Restarts a process.";
        Exec = EXEC, Operation, "Runs a command.";
        Join = JOIN, Operation, "Starts a spare node.", since 4;
    }
}
