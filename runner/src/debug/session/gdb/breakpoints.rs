//! The gdb stub's breakpoints and watchpoints. The VMM checks them without patching guest memory.

use std::sync::Arc;

use chaosrun_vmm::machine::{BreakpointCondition, BreakpointSet};
use chaosrun_vmm::{CpuState, WatchSet};
use gdbstub::target::TargetResult;
use gdbstub::target::ext::breakpoints::{
    Breakpoints, HwWatchpoint, HwWatchpointOps, SwBreakpoint, SwBreakpointOps, WatchKind,
};

use super::super::vcpu::aligned_watchpoints;
use super::GdbTarget;
use super::condition::AgentExpression;

/// The limits on write watchpoints.
const MAX_WATCHED_OBJECTS: usize = 64;
const MAX_WATCHED_BYTES: u64 = 1 << 16;

/// A write watchpoint. gdb removes and inserts it at every stop, in whichever process that is.
pub(super) struct WatchedObject {
    /// The address space in which it was first inserted.
    pub space: CpuState,
    pub is_inserted: bool,
}

impl GdbTarget<'_, '_> {
    /// All of gdb's breakpoints and read watchpoints, plus an unconditional breakpoint at `also`.
    pub(super) fn stop_points(&self, also: Option<u64>) -> BreakpointSet {
        let mut breakpoints = self.breakpoints.clone();
        breakpoints.extend(also.map(|address| (address, Vec::new())));
        let points = WatchSet {
            code: breakpoints.keys().copied().collect(),
            data: self.watchpoints.clone(),
        };
        if breakpoints.values().all(Vec::is_empty) {
            return points.into();
        }
        let filter: BreakpointCondition = Arc::new(move |machine, cpu| {
            let conditions = breakpoints.get(&cpu.rip);
            conditions.is_none_or(|all| {
                all.is_empty() || all.iter().any(|condition| condition.holds(machine, cpu))
            })
        });
        BreakpointSet {
            addresses: points,
            counts: Some(filter),
        }
    }
}

impl Breakpoints for GdbTarget<'_, '_> {
    fn support_sw_breakpoint(&mut self) -> Option<SwBreakpointOps<'_, Self>> {
        Some(self)
    }

    fn support_hw_watchpoint(&mut self) -> Option<HwWatchpointOps<'_, Self>> {
        Some(self)
    }
}

impl SwBreakpoint for GdbTarget<'_, '_> {
    /// Adding a breakpoint again replaces its conditions.
    fn add_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        let conditions = AgentExpression::parse_all(&self.packet.borrow());
        self.breakpoints.insert(address, conditions);
        Ok(true)
    }

    fn remove_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        Ok(self.breakpoints.remove(&address).is_some())
    }
}

impl HwWatchpoint for GdbTarget<'_, '_> {
    fn add_hw_watchpoint(
        &mut self,
        address: u64,
        length: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        if kind == WatchKind::Write {
            let is_known = self.write_watches.contains_key(&(address, length));
            let fits = is_known
                || length <= MAX_WATCHED_BYTES && self.write_watches.len() < MAX_WATCHED_OBJECTS;
            let space = self
                .last_read
                .clone()
                .or_else(|| self.cpu(gdbstub::common::Tid::MIN));
            let Some(space) = space.filter(|_| fits) else {
                return Ok(false);
            };
            self.write_watches
                .entry((address, length))
                .or_insert(WatchedObject {
                    space,
                    is_inserted: true,
                })
                .is_inserted = true;
            return Ok(true);
        }
        let pieces = aligned_watchpoints(address, length, true);
        if self.watchpoints.len() + pieces.len() > WatchSet::DATA_MAX {
            return Ok(false);
        }
        self.watch_kinds
            .extend(pieces.iter().map(|_| (address, kind)));
        self.watchpoints.extend(pieces);
        Ok(true)
    }

    fn remove_hw_watchpoint(
        &mut self,
        address: u64,
        length: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        if kind == WatchKind::Write {
            return Ok(self
                .write_watches
                .get_mut(&(address, length))
                .is_some_and(|watch| std::mem::take(&mut watch.is_inserted)));
        }
        let before = self.watch_kinds.len();
        let stays: Vec<bool> = self
            .watch_kinds
            .iter()
            .map(|requested| *requested != (address, kind))
            .collect();
        let mut keep = stays.iter();
        self.watch_kinds
            .retain(|_| keep.next().copied().unwrap_or(true));
        let mut keep = stays.iter();
        self.watchpoints
            .retain(|_| keep.next().copied().unwrap_or(true));
        Ok(self.watch_kinds.len() < before)
    }
}
