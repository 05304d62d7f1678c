//! The effect of a fault: one enum over the actions of all fault families.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value;

use super::{
    ActionUse, ClockAction, DiskAction, FaultTarget, InterruptAction, MemoryAction, NetworkAction,
    NodeAction, OperationAction, ProcessAction,
};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::plan::summary::describe_target;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::{ActionKind, Family, FaultKind};

/// The effect of a fault. JSON omits the family and has the kind's name in the `kind` field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[allow(missing_docs, reason = "each family's action type is documented")]
pub enum FaultEffect {
    Network(NetworkAction),
    Disk(DiskAction),
    Node(NodeAction),
    Process(ProcessAction),
    Clock(ClockAction),
    Memory(MemoryAction),
    Interrupt(InterruptAction),
    Operation(OperationAction),
    Action(ActionUse),
}

/// The networks or nodes that a fault affects.
pub(super) enum FaultScope<'a> {
    /// Networks, by name.
    Networks(&'a [String]),
    /// A selection of nodes.
    Nodes(&'a FaultTarget),
}

impl FaultEffect {
    pub(in crate::plan) fn lower(
        kind: FaultKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        Some(match kind {
            FaultKind::Network(kind) => Self::Network(NetworkAction::lower(kind, lower, block)?),
            FaultKind::Disk(kind) => Self::Disk(DiskAction::lower(kind, lower, block)?),
            FaultKind::Node(kind) => Self::Node(NodeAction::lower(kind, lower, block)?),
            FaultKind::Process(kind) => Self::Process(ProcessAction::lower(kind, lower, block)?),
            FaultKind::Clock(kind) => Self::Clock(ClockAction::lower(kind, lower, block)?),
            FaultKind::Memory(kind) => Self::Memory(MemoryAction::lower(kind, lower, block)?),
            FaultKind::Action(ActionKind::Action) => Self::Action(lower.action_use(block)?),
            FaultKind::Operation(kind) => {
                Self::Operation(OperationAction::lower(kind, lower, block)?)
            }
            FaultKind::Interrupt(kind) => {
                Self::Interrupt(InterruptAction::lower(kind, lower, block)?)
            }
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> FaultKind {
        match self {
            Self::Network(action) => FaultKind::Network(action.kind()),
            Self::Disk(action) => FaultKind::Disk(action.kind()),
            Self::Node(action) => FaultKind::Node(action.kind()),
            Self::Process(action) => FaultKind::Process(action.kind()),
            Self::Clock(action) => FaultKind::Clock(action.kind()),
            Self::Memory(action) => FaultKind::Memory(action.kind()),
            Self::Interrupt(action) => FaultKind::Interrupt(action.kind()),
            Self::Operation(action) => FaultKind::Operation(action.kind()),
            Self::Action(_) => FaultKind::Action(ActionKind::Action),
        }
    }

    /// The networks or nodes that the fault affects.
    fn scope(&self) -> FaultScope<'_> {
        match self {
            Self::Network(action) => action.scope(),
            Self::Disk(action) => action.scope(),
            Self::Node(action) => action.scope(),
            Self::Process(action) => action.scope(),
            Self::Clock(action) => action.scope(),
            Self::Memory(action) => action.scope(),
            Self::Interrupt(action) => action.scope(),
            Self::Operation(action) => action.scope(),
            Self::Action(action) => action.scope(),
        }
    }

    /// The nodes that the fault makes unavailable, if their number is known before the run.
    pub(in crate::plan) const fn unavailable_nodes(&self) -> Option<&FaultTarget> {
        match self {
            Self::Network(action) => action.unavailable_nodes(),
            Self::Node(action) => action.unavailable_nodes(),
            Self::Disk(_)
            | Self::Process(_)
            | Self::Clock(_)
            | Self::Memory(_)
            | Self::Interrupt(_)
            | Self::Operation(_)
            | Self::Action(_) => None,
        }
    }

    /// The delay after which the stopped node or process restarts, if the plan sets one.
    #[must_use]
    pub const fn restart_after(&self) -> Option<&DurationRange> {
        match self {
            Self::Node(action) => action.restart_after(),
            Self::Process(action) => action.restart_after(),
            Self::Network(_)
            | Self::Disk(_)
            | Self::Clock(_)
            | Self::Memory(_)
            | Self::Interrupt(_)
            | Self::Operation(_)
            | Self::Action(_) => None,
        }
    }

    /// A short description such as `kill n1`. It is part of default fault names, and so of the
    /// plan.
    pub(in crate::plan) fn describe(&self) -> String {
        let kind = match self {
            Self::Action(ActionUse::Action { id, .. }) => id,
            _ => self.kind().name(),
        };
        match self.scope() {
            FaultScope::Networks([])
                if let Self::Network(NetworkAction::Heal {
                    fault: Some(name), ..
                }) = self =>
            {
                format!("{kind} {name}")
            }
            FaultScope::Networks(networks) => format!("{kind} {}", networks.join(",")),
            FaultScope::Nodes(target) => format!("{kind} {}", describe_target(target)),
        }
    }
}

impl<'de> Deserialize<'de> for FaultEffect {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// The `kind` field, which selects the family to deserialize.
        #[derive(Deserialize)]
        struct KindTag {
            kind: FaultKind,
        }
        let value = Value::deserialize(deserializer)?;
        let read = || -> Result<Self, serde_json::Error> {
            Ok(match KindTag::deserialize(&value)?.kind {
                FaultKind::Network(_) => Self::Network(NetworkAction::deserialize(&value)?),
                FaultKind::Disk(_) => Self::Disk(DiskAction::deserialize(&value)?),
                FaultKind::Node(_) => Self::Node(NodeAction::deserialize(&value)?),
                FaultKind::Process(_) => Self::Process(ProcessAction::deserialize(&value)?),
                FaultKind::Clock(_) => Self::Clock(ClockAction::deserialize(&value)?),
                FaultKind::Memory(_) => Self::Memory(MemoryAction::deserialize(&value)?),
                FaultKind::Interrupt(_) => Self::Interrupt(InterruptAction::deserialize(&value)?),
                FaultKind::Operation(_) => Self::Operation(OperationAction::deserialize(&value)?),
                FaultKind::Action(_) => Self::Action(ActionUse::deserialize(&value)?),
            })
        };
        read().map_err(de::Error::custom)
    }
}

impl JsonSchema for FaultEffect {
    fn schema_name() -> Cow<'static, str> {
        "Action".into()
    }

    /// Flattens the variants of all families into one `oneOf`, to match the JSON form.
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut kinds = Vec::new();
        for family in Family::ALL {
            let mut schema = match family {
                Family::Network => NetworkAction::json_schema(generator),
                Family::Disk => DiskAction::json_schema(generator),
                Family::Node => NodeAction::json_schema(generator),
                Family::Process => ProcessAction::json_schema(generator),
                Family::Clock => ClockAction::json_schema(generator),
                Family::Memory => MemoryAction::json_schema(generator),
                Family::Interrupt => InterruptAction::json_schema(generator),
                Family::Operation => OperationAction::json_schema(generator),
                Family::Action => ActionUse::json_schema(generator),
            };
            if let Some(Value::Array(of_family)) = schema.remove("oneOf") {
                kinds.extend(of_family);
            }
        }
        json_schema!({ "description": "The effect of a fault.", "oneOf": kinds })
    }
}

impl Serialize for FaultKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for FaultKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let unknown = || de::Error::custom(format!("unknown fault kind `{name}`"));
        Self::from_name(&name).ok_or_else(unknown)
    }
}
