//! The vocabulary of interrupt faults: spurious and delayed interrupts.

use super::{COMMON, LASTING, TARGET, ValueType, key};

fault!(
    IRQ,
    "irq",
    &["target"],
    true,
    "Raises an interrupt that no device requested.",
    [
        &[key(
            "line",
            ValueType::Int(0, 23),
            "The interrupt controller's input line."
        )
        .required(),],
        TARGET,
        COMMON
    ]
);

fault!(
    NMI,
    "nmi",
    &["target"],
    true,
    "Raises a non-maskable interrupt.",
    [
        &[key(
            "vcpu",
            ValueType::Int(0, 7),
            "The index of the vCPU that receives it."
        )
        .default("0"),],
        TARGET,
        COMMON
    ]
);

fault!(
    SPURIOUS_TIMER,
    "spurious-timer",
    &["target"],
    true,
    "Raises timer interrupts that the guest did not program.",
    [
        &[key("rate", ValueType::Rate, "The rate of the interrupts.").default("100/s"),],
        TARGET,
        LASTING,
        COMMON
    ]
);

fault!(
    DELAYED_TIMER,
    "delayed-timer",
    &["target"],
    true,
    "Delays timer interrupts.",
    [
        &[key(
            "by",
            ValueType::DurationRange,
            "The delay, or a range for a random one."
        )
        .required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

kinds! {
    /// The kinds of interrupt fault.
    InterruptKind {
        Irq = IRQ, Disruption, "Raises a spurious interrupt.";
        Nmi = NMI, Disruption, "Raises a non-maskable interrupt.";
        SpuriousTimer = SPURIOUS_TIMER, Disruption, "Raises spurious timer interrupts.";
        DelayedTimer = DELAYED_TIMER, Disruption, "Delays timer interrupts.";
    }
}
