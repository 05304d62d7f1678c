//! The boundary between the executor and whatever chooses the faults: [`Cue`]s go out, and
//! [`FaultRequest`]s come in.

use std::collections::BTreeSet;

use chaosrun_language::plan::fault::{FaultEffect, WriteSurge};
use chaosrun_outcome::outcome::event::InjectedFault;
use chaosrun_vmm::trace::{CallEvent, CallTrap};
use serde::{Deserialize, Serialize};

use crate::executor::budget::FaultCost;
use crate::executor::effect::ResolvedEffect;
use crate::{FaultExecutor, TimerId};

/// Chooses the faults of a run: either policies, or the log of a recording.
pub trait RequestSource<'p> {
    /// Makes any requests that follow from a cue. A request can cause further cues before it returns.
    fn on_cue(&mut self, cue: Cue<'_>, executor: &mut FaultExecutor<'p>);
}

/// A point in the executor's work at which it takes requests.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Cue<'a> {
    /// The run is being created. Its time 0 is when all nodes become ready.
    Start,
    /// A timer is due.
    Timer(TimerId),
    /// Traps have stopped a node. A [`Cue::Trap`] follows for each.
    Stopped(&'a CallEvent),
    /// One trap has fired. Faults that start now are injected at its call.
    Trap {
        id: u64,
        trap: &'a CallTrap,
        call: &'a CallEvent,
    },
    /// No fault was injected at a call, and its node is about to continue.
    UnusedStop(&'a CallEvent),
    /// A fault that was refused may be possible now.
    Retry,
    /// A fault is starting.
    Began(&'a ResolvedFault),
    /// A fault has ended.
    Ended(&'a InjectedFault),
    /// The command of the action with this fault ID has ended.
    ActionEnded { fault: u64, has_succeeded: bool },
    /// A `spurious-timer` fault with this source is due to interrupt one of a node's vCPUs.
    SpuriousTimer { source: &'a str, node: usize },
    /// The programs of this node have stopped.
    ProgramsStopped(usize),
    /// A program that was restarted became ready at this time.
    ProgramBack(u64),
    /// The quiet period begins, and all faults are about to end.
    Quiet,
    /// They have ended.
    Healed,
}

/// What a fault is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultPurpose {
    /// It tests the system, and counts in the budget.
    Test,
    /// It stands for different hardware.
    Environment,
    /// It only records that a trap has stopped a node.
    BareStop,
}

/// A fault with nothing left to draw. Recordings store it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResolvedFault {
    /// The name of the fault, or of what has drawn it.
    pub source: String,
    /// What it is for.
    pub purpose: FaultPurpose,
    /// How it is logged, with its duration.
    pub event: InjectedFault,
    /// The nodes that it hits.
    pub targets: BTreeSet<usize>,
    /// Its share of the budget.
    pub cost: FaultCost,
    pub(crate) action: FaultEffect,
    pub(crate) surge: Option<WriteSurge>,
    pub(crate) effects: Vec<ResolvedEffect>,
    /// The nodes that it misses because their init does not accept requests.
    pub(crate) missed: BTreeSet<usize>,
}

impl FaultPurpose {
    /// Whether the budget limits a fault.
    pub fn uses_budget(self, action: &FaultEffect) -> bool {
        self == Self::Test && !matches!(action, FaultEffect::Action(_))
    }
}

impl ResolvedFault {
    /// Whether the budget limits it.
    pub fn uses_budget(&self) -> bool {
        self.purpose.uses_budget(&self.action)
    }
}

/// One call of a [`FaultExecutor`]'s method with the same name. Recordings store these, so a variant and
/// the types in it may only gain optional fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the executor's methods are documented")]
pub enum FaultRequest {
    StartFault(Box<ResolvedFault>),
    EndFault {
        id: u64,
    },
    EndFaultAt {
        at_ns: u64,
        id: u64,
    },
    SkipFault {
        source: String,
        action: Box<FaultEffect>,
    },
    SetTimer {
        at_ns: u64,
    },
    CancelTimer(TimerId),
    ArmTrap {
        nodes: Vec<usize>,
        trap: Box<CallTrap>,
    },
    RearmTrap {
        node: usize,
        id: u64,
        trap: Box<CallTrap>,
    },
    DisarmTrap {
        id: u64,
    },
    InterruptVcpu {
        node: usize,
        vcpu: u32,
    },
    PollWrites(bool),
    MoveQuietPeriod {
        start_ns: u64,
    },
    CountFiring(String),
    CountSite(u32),
    ReportGap(String),
}
