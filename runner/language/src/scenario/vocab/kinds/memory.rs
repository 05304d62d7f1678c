//! The vocabulary of memory faults, which reduce the memory available to a node.

use super::{COMMON, LASTING, TARGET, ValueType, key};

fault!(
    MEMORY_PRESSURE,
    "memory-pressure",
    &["target"],
    true,
    "Reduces the memory that is available to nodes.",
    [
        &[key(
            "take",
            ValueType::Size,
            "The amount of memory to take away."
        )
        .required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

kinds! {
    /// The kinds of memory fault.
    MemoryKind {
        MemoryPressure = MEMORY_PRESSURE, Disruption, "Reduces the available memory.";
    }
}
