//! The vocabulary of clock faults: skew, drift and jumps.

use super::{COMMON, LASTING, TARGET, ValueType, key};

fault!(
    CLOCK_SKEW,
    "clock-skew",
    &["target"],
    true,
    "Offsets clocks by a fixed amount, including those of nodes that are down or that start \
     during the fault.",
    [
        &[key(
            "by",
            ValueType::SignedDuration,
            "The offset; negative to set clocks back."
        )
        .required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

fault!(
    CLOCK_DRIFT,
    "clock-drift",
    &["target"],
    true,
    "Makes clocks run fast or slow.",
    [
        &[key(
            "by",
            ValueType::Drift,
            "How much faster the clocks run; negative for slower."
        )
        .required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

fault!(
    CLOCK_JUMP,
    "clock-jump",
    &["target"],
    true,
    "Steps clocks forward or back, permanently.",
    [
        &[key(
            "by",
            ValueType::SignedDuration,
            "The size of the step; negative to go back."
        )
        .required(),],
        TARGET,
        COMMON
    ]
);

kinds! {
    /// The kinds of clock fault.
    ClockKind {
        ClockSkew = CLOCK_SKEW, Disruption, "Offsets clocks.";
        ClockDrift = CLOCK_DRIFT, Disruption, "Makes clocks run fast or slow.";
        ClockJump = CLOCK_JUMP, Disruption, "Steps clocks.";
    }
}
