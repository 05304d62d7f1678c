//! The vCPU operations that the debugger's prompt and the gdb stub share: reading registers,
//! single-stepping in both directions, and splitting a range into watchpoints.

use chaosrun_outcome::outcome::time::seconds_nanos;
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_simulator::run::probes::ThreadTransition;
use chaosrun_vmm::{CpuState, WatchSet, Watchpoint};

use super::guest_calls::RSP;
use super::{DebugError, DebugSession};

impl DebugSession<'_> {
    /// The register state of each of a node's vCPUs.
    pub(super) fn vcpu_states(&mut self, node: usize) -> Result<Vec<CpuState>, DebugError> {
        let seen = self
            .timeline
            .inspect(node, chaosrun_vmm::machine::Machine::cpu_states)?;
        let seen = seen.ok_or_else(|| DebugError::unavailable("the node is powered off"))?;
        seen.map_err(|error| DebugError::unavailable(error.to_string()))
    }

    fn retired(&mut self, node: usize, vcpu: usize) -> Result<u64, DebugError> {
        let cpus = self.vcpu_states(node)?;
        cpus.get(vcpu)
            .map(|cpu| cpu.retired)
            .ok_or_else(|| DebugError::unavailable("no such vCPU"))
    }

    /// Seeks to the nearest time at which a vCPU has retired one more instruction, or one fewer.
    /// Returns false, without moving, if there is no such time.
    pub(super) fn step(
        &mut self,
        node: usize,
        vcpu: usize,
        forward: bool,
    ) -> Result<bool, DebugError> {
        let (start, end) = (self.now_ns(), self.timeline.end_ns());
        let count = self.retired(node, vcpu)?;
        let boot = self.timeline.boot_span(node).start;
        // The vCPU may be halted or descheduled for long, so search exponentially and then bisect.
        let (mut near, mut by) = (start, 1);
        let mut far = loop {
            let to = match forward {
                true => start.saturating_add(by).min(end),
                false => start.saturating_sub(by).max(boot),
            };
            self.timeline.go_to(to)?;
            if self.retired(node, vcpu).ok() != Some(count) {
                break to;
            }
            if to == if forward { end } else { boot } {
                self.timeline.go_to(start)?;
                return Ok(false);
            }
            (near, by) = (to, by.saturating_mul(2));
        };
        while near.abs_diff(far) > 1 {
            let middle = near.midpoint(far);
            self.timeline.go_to(middle)?;
            match self.retired(node, vcpu).ok() == Some(count) {
                true => near = middle,
                false => far = middle,
            }
        }
        self.timeline.go_to(far)?;
        Ok(true)
    }

    /// Like [`Self::step`], but a user thread is followed through system calls, faults and interrupts.
    /// Returns the vCPU that it is then on.
    pub(super) fn step_thread(
        &mut self,
        node: usize,
        mut vcpu: usize,
        forward: bool,
    ) -> Result<Option<usize>, DebugError> {
        let (start, first) = (self.now_ns(), self.vcpu_states(node)?.swap_remove(vcpu));
        let place = (first.cr3 >> 12, first.gpr[RSP]);
        loop {
            let before = self.now_ns();
            if !self.step(node, vcpu, forward)? {
                break;
            }
            if !in_user_mode(&first)
                || self
                    .vcpu_states(node)
                    .is_ok_and(|cpus| in_user_mode(&cpus[vcpu]))
            {
                return Ok(Some(vcpu));
            }
            self.timeline.go_to(before)?;
            let limit = if forward { u64::MAX } else { 0 };
            let found = self.timeline.find_transition(node, limit, move |it| {
                !it.is_call && (it.cr3 >> 12, it.regs[RSP]) == place
            })?;
            let Some(mut transition) = found else {
                // The thread ends, or the kernel is not Linux.
                return Ok(self.step(node, vcpu, forward)?.then_some(vcpu));
            };
            self.timeline.go_to(transition.at_ns)?;
            if forward {
                self.step(node, transition.vcpu, true)?;
            } else {
                let thread = (transition.thread, place.0);
                let found = self.timeline.find_transition(node, 0, move |it| {
                    (it.identity.thread, it.cr3 >> 12) == thread
                })?;
                let Some(earlier) = found else { break };
                self.seek_last_user_instruction(node, earlier)?;
                transition = earlier;
            }
            vcpu = transition.vcpu;
            // After an interrupt or a fault, the thread has not moved yet.
            if self.vcpu_states(node)?[vcpu].rip != first.rip || self.now_ns() == before {
                return Ok(Some(vcpu));
            }
        }
        self.timeline.go_to(start)?;
        Ok(None)
    }

    /// Seeks to just before a thread next enters the kernel, at or after one of its transitions.
    pub(super) fn seek_last_user_instruction(
        &mut self,
        node: usize,
        from: ThreadTransition,
    ) -> Result<(), DebugError> {
        self.timeline.go_to(from.at_ns)?;
        if !from.is_call
            && self.step(node, from.vcpu, true)?
            && let Some(at_ns) = self.timeline.find_kernel_entry(node, from.vcpu)?
        {
            self.timeline.go_to(at_ns)?;
        }
        Ok(())
    }

    /// Says why going backwards ends early, if the node has been restarted.
    pub(super) fn reboot_notice(&self, node: usize) -> Option<String> {
        let boot = self
            .timeline
            .boot_span(node)
            .start
            .checked_sub(1)
            .filter(|_| !self.timeline.is_diverted())?;
        let (name, at) = (&self.plan.nodes[node].name, seconds_nanos(boot));
        Some(format!(
            "Going backwards stops at the reboot of {name} at {at} s; `goto` reaches earlier times."
        ))
    }
}

/// Splits a range into naturally aligned watchpoints of 1, 2, 4 or 8 bytes, as x86 debug registers
/// require. Stops once there are more than the vCPU supports.
pub(super) fn aligned_watchpoints(address: u64, length: u64, reads: bool) -> Vec<Watchpoint> {
    let (mut at, end) = (address, address.saturating_add(length));
    let mut pieces = Vec::new();
    while at < end && pieces.len() <= WatchSet::DATA_MAX {
        let fits = |size: &u64| at.is_multiple_of(*size) && *size <= end - at;
        let size = [8, 4, 2, 1].into_iter().find(fits).unwrap_or(1);
        pieces.push(Watchpoint {
            address: at,
            size: size as u8,
            reads,
        });
        at += size;
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_split_to_fit_debug_registers() {
        let parts = |address, length| -> Vec<(u64, u8)> {
            let pieces = aligned_watchpoints(address, length, false).into_iter();
            pieces.map(|piece| (piece.address, piece.size)).collect()
        };
        assert_eq!(parts(0x1000, 8), [(0x1000, 8)]);
        assert_eq!(parts(0x1003, 6), [(0x1003, 1), (0x1004, 4), (0x1008, 1)]);
        assert!(parts(0x1000, 1 << 40).len() > WatchSet::DATA_MAX);
    }
}
