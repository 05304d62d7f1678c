//! Faults of memory: how much of it there is.

use super::{COMMON, LASTING, TARGET, ValueType, key};

fault!(
    MEMORY_PRESSURE,
    "memory-pressure",
    &["target"],
    true,
    "Nodes run short of memory.",
    [
        &[key("take", ValueType::Size, "How much is taken away.").required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

kinds! {
    /// What goes wrong with memory.
    MemoryKind {
        MemoryPressure = MEMORY_PRESSURE, Harm, "Memory runs short.";
    }
}
