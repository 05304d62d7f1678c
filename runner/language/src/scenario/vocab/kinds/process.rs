//! Faults of processes: of programs inside a machine.

use super::{COMMON, KeyDef, LASTING, NameKind, TARGET, ValueType, key};

/// Whose process it is.
const PROCESS: &[KeyDef] = &[key(
    "process",
    ValueType::Name(NameKind::Process),
    "The guest whose process it is; by default all of the node.",
)];

fault!(
    PROCESS_KILL,
    "process-kill",
    &["target"],
    true,
    "Kills a program inside nodes and all that it started (SIGKILL).",
    [
        PROCESS,
        TARGET,
        &[key(
            "restart-after",
            ValueType::DurationRange,
            "When it is started again; without it, as the guest's `restart` says."
        ),],
        COMMON
    ]
);

fault!(
    PROCESS_PAUSE,
    "process-pause",
    &["target"],
    true,
    "Stops a program inside nodes and all that it started (SIGSTOP, later SIGCONT).",
    [PROCESS, TARGET, LASTING, COMMON]
);

fault!(
    PROCESS_RESTART,
    "process-restart",
    &["target"],
    true,
    "Kills a program inside nodes with all that it started, and starts it again.",
    [
        PROCESS,
        TARGET,
        &[
            key(
                "grace",
                ValueType::Duration,
                "How long it may take to end by itself, after a signal, before it is killed.",
            )
            .default("0"),
            key(
                "signal",
                ValueType::Choice(&["TERM", "INT", "QUIT", "HUP"]),
                "The signal that asks it to end.",
            )
            .default("TERM")
        ],
        COMMON
    ]
);

fault!(
    EXEC,
    "exec",
    &["target"],
    true,
    "Runs a command on nodes, as an operator does: to add a member, to vacuum, to look whether all is well. \
     It has to end with code 0. What it says is on the node's console.",
    [
        TARGET,
        &[
            key(
                "command",
                ValueType::Texts,
                "The program with its arguments, in which [names and addresses](#names-and-addresses) are \
                 filled in."
            )
            .required(),
            key(
                "guest",
                ValueType::Name(NameKind::Process),
                "The guest whose user, environment and directory it has; by default the first of the node."
            ),
            key(
                "may-fail",
                ValueType::Bool,
                "Whether it may also end with another code."
            )
            .default("false"),
        ],
        COMMON
    ]
);

kinds! {
    /// What goes wrong with programs.
    ProcessKind {
        ProcessKill = PROCESS_KILL, Harm, "A process dies.";
        ProcessPause = PROCESS_PAUSE, Harm, "A process stands still.";
        ProcessRestart = PROCESS_RESTART, Harm, "A process starts anew.";
        Exec = EXEC, Task, "A command is run.";
    }
}
