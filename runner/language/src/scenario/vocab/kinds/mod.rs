//! The fault kinds of the language, grouped into families such as network and disk.
//!
//! Each family has a file with the keys and defaults of its kinds, and a table of the kinds.
//! [`FaultKind`] is generated from these tables, so each kind is declared once. The plan and the
//! fault injector also have one file per family, and exhaustive matches ensure that they handle
//! every kind.

use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// Defines the block of a fault kind: its name, positional arguments, documentation and keys.
macro_rules! fault {
    ($id:ident, $name:literal, $args:expr, $variadic:literal, $doc:literal, [$($group:expr),+ $(,)?]) => {
        static $id: super::SectionDef = super::SectionDef {
            name: $name,
            doc: $doc,
            args: $args,
            variadic: $variadic,
            groups: &[$($group),+],
        };
    };
}

/// Defines the enum of a family's kinds, in vocabulary order, each with its block, role, summary
/// and, if it needs one, its machine model.
macro_rules! kinds {
    ($(#[$doc:meta])* $family:ident {
        $($kind:ident = $section:ident, $role:ident, $summary:literal $(, since $since:literal)?;)+
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $family {
            $(#[doc = $summary] $kind,)+
        }

        impl $family {
            /// All kinds of the family, in vocabulary order.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// The definition of the kind's block.
            #[must_use]
            pub const fn section(self) -> &'static super::SectionDef {
                match self {
                    $(Self::$kind => &$section,)+
                }
            }

            /// The kind as a key of triggers.
            pub(super) const fn key(self) -> super::KeyDef {
                let (name, block) = (self.section().name, super::ValueType::Block(self.section()));
                match self {
                    $(Self::$kind => super::key(name, block, $summary).many() $(.since($since))?,)+
                }
            }

            pub(super) const fn role(self) -> super::FaultRole {
                match self {
                    $(Self::$kind => super::FaultRole::$role,)+
                }
            }
        }
    };
}

/// Defines the enum of all families and the enum of all kinds.
macro_rules! families {
    ($($family:ident($kinds:ident) = $name:literal, $doc:literal;)+) => {
        /// A group of related fault kinds. `random from=` accepts families as well as kinds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Family {
            $(#[doc = $doc] $family,)+
        }

        /// A kind of fault.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum FaultKind {
            $(#[doc = $doc] $family($kinds),)+
        }

        impl Family {
            /// All families, in vocabulary order.
            pub const ALL: &[Self] = &[$(Self::$family),+];

            /// The family's name in scenarios.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$family => $name,)+
                }
            }
        }

        impl FaultKind {
            /// All kinds, in vocabulary order.
            pub const ALL: &[Self] = &{
                let mut all = [Self::Network(NetworkKind::Partition); 0 $(+ $kinds::ALL.len())+];
                let mut count = 0;
                $(
                    let mut of_family = 0;
                    while of_family < $kinds::ALL.len() {
                        all[count] = Self::$family($kinds::ALL[of_family]);
                        count += 1;
                        of_family += 1;
                    }
                )+
                all
            };

            /// The family that the kind belongs to.
            #[must_use]
            pub const fn family(self) -> Family {
                match self {
                    $(Self::$family(_) => Family::$family,)+
                }
            }

            /// The definition of the kind's block, with its keys and defaults.
            #[must_use]
            pub const fn section(self) -> &'static SectionDef {
                match self {
                    $(Self::$family(kind) => kind.section(),)+
                }
            }

            const fn key(self) -> KeyDef {
                match self {
                    $(Self::$family(kind) => kind.key(),)+
                }
            }

            const fn role(self) -> FaultRole {
                match self {
                    $(Self::$family(kind) => kind.role(),)+
                }
            }
        }
    };
}

mod action;
mod clock;
mod disk;
mod interrupt;
mod memory;
mod network;
mod node;
mod operation;
mod process;

pub(super) use action::DECLARATION as ACTION;
pub(super) use node::PRELOAD;

pub use action::ActionKind;
pub use clock::ClockKind;
pub use disk::DiskKind;
pub use interrupt::InterruptKind;
pub use memory::MemoryKind;
pub use network::NetworkKind;
pub use node::NodeKind;
pub use operation::OperationFaultKind;
pub use process::ProcessKind;

families! {
    Network(NetworkKind) = "network", "Faults in the delivery of frames.";
    Disk(DiskKind) = "disk", "Faults in disk operations.";
    Node(NodeKind) = "node", "Faults of whole machines.";
    Process(ProcessKind) = "process", "Faults of programs inside a machine.";
    Clock(ClockKind) = "clock", "Faults of a machine's clocks.";
    Memory(MemoryKind) = "memory", "Memory pressure.";
    Interrupt(InterruptKind) = "interrupt", "Spurious or delayed interrupts.";
    Operation(OperationFaultKind) = "operation", "Faults of one system call, connection or file.";
    Action(ActionKind) = "action", "Maintenance that the system must tolerate.";
}

/// The purpose of a fault kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultRole {
    /// Disrupts the cluster.
    Disruption,
    /// Ends other faults of its family early.
    Recovery,
    /// Performs an operator's task, which the cluster must also tolerate.
    Operation,
    /// Disrupts something that the scenario must name.
    Targeted,
}

impl Family {
    /// Looks up a family by name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|family| family.name() == name)
    }

    /// The kinds that `random` chooses from for this family, in vocabulary order.
    pub fn random_kinds(self) -> impl Iterator<Item = FaultKind> {
        let all = FaultKind::ALL.iter().copied();
        all.filter(move |kind| kind.family() == self && kind.is_random_candidate())
    }
}

impl FaultKind {
    /// The kind's name in scenarios, plans and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.section().name
    }

    /// Looks up a kind by name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether `random` can inject this kind. Commands, and kinds that only end other faults, must
    /// be scheduled explicitly.
    #[must_use]
    pub const fn is_random_candidate(self) -> bool {
        match self.role() {
            FaultRole::Disruption => true,
            FaultRole::Recovery | FaultRole::Operation | FaultRole::Targeted => false,
        }
    }
}

/// The keys that select a fault's nodes.
const TARGET: &[KeyDef] = &[
    key(
        "target",
        ValueType::Names(NameKind::Selector),
        "The affected nodes: names, `tag:NAME`, `role:NAME`, or one of `all`, `any`, \
         `minority`, `majority` and `triggered`.",
    )
    .default("all"),
    key(
        "tag",
        ValueType::Names(NameKind::Tag),
        "Restricts the target to nodes with one of these tags.",
    ),
    key(
        "role",
        ValueType::Names(NameKind::Role),
        "Restricts the target to nodes with one of these roles.",
    ),
    key(
        "any",
        ValueType::Int(1, 4096),
        "Affects this many of the selected nodes, chosen at random each time.",
    ),
    key(
        "minority",
        ValueType::Bool,
        "Affects fewer than half of the selected nodes, chosen at random each time.",
    ),
    key(
        "majority",
        ValueType::Bool,
        "Affects more than half of the selected nodes, chosen at random each time.",
    ),
];

/// The keys that every fault has.
const COMMON: &[KeyDef] = &[key(
    "name",
    ValueType::Text,
    "The fault's name in reports. A fixed name keeps its random choices stable when other \
     faults are added.",
)];

/// The keys of faults that have a duration.
const LASTING: &[KeyDef] = &[key(
    "for",
    ValueType::DurationRange,
    "The duration, or a range for a random one. Without it, the fault lasts until the quiet \
     period, or until a `heal` or `resume` ends it.",
)];

/// The keys of faults that can leave a node behind.
const LAGGING: &[KeyDef] = &[
    key(
        "surge",
        ValueType::Bool,
        "Whether workloads write as fast as they can while the fault lasts.",
    ).since(4)
    .default("false"),
    key(
        "writes",
        ValueType::Int(1, 1_000_000),
        "Ends the fault after this many successful writes, unless `for` is over first. It implies `surge`.",
    ).since(4),
];

/// One key per fault kind, shared by all triggers.
pub const KINDS: &[KeyDef] = &{
    let mut keys = [key("", ValueType::Bool, ""); FaultKind::ALL.len()];
    let mut i = 0;
    while i < keys.len() {
        keys[i] = FaultKind::ALL[i].key();
        i += 1;
    }
    keys
};
