//! How the gdb stub steps and continues, in both directions.

use chaosrun_simulator::replay::timeline::hits::{StopCause, WriteWatch};
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_vmm::{CpuState, WatchSet};
use gdbstub::common::{Signal, Tid};
use gdbstub::stub::MultiThreadStopReason as StopReason;
use gdbstub::target::ext::base::reverse_exec::ReplayLogPosition;
use gdbstub::target::ext::breakpoints::WatchKind;

use super::GdbTarget;
use crate::debug::session::DebugError;

/// gdb's pending resume request.
#[derive(Debug, Clone, Copy)]
pub(super) enum ResumeAction {
    Continue { forward: bool },
    Step { tid: Tid, forward: bool },
}

/// The address space and thread pointer of the user thread that a vCPU runs.
fn user_thread(cpu: &CpuState) -> Option<(u64, u64)> {
    in_user_mode(cpu).then_some((cpu.cr3 >> 12, cpu.segments[4].base))
}

impl GdbTarget<'_, '_> {
    /// Performs the pending resume action and returns the stop reason. Returns `None` if
    /// `keep_running` interrupted it.
    pub(super) fn run_until_stop(
        &mut self,
        keep_running: &mut dyn FnMut() -> bool,
    ) -> Result<Option<StopReason<u64>>, DebugError> {
        self.return_to_run()?;
        self.is_at_write = false;
        let cpus = self.session.vcpu_states(self.node).unwrap_or_default();
        for (known, vcpu) in self.last_user_threads.iter_mut().zip(&self.vcpus) {
            *known = cpus.get(*vcpu).and_then(user_thread).or(*known);
        }
        let (tid, forward) = match self.action {
            ResumeAction::Continue { forward } => {
                return self.run_to_hit(None, forward, keep_running);
            }
            ResumeAction::Step { tid, forward } => (tid, forward),
        };
        if let Some(cpu) = self
            .waiting_thread(tid)
            .and_then(|thread| thread.cpu.as_ref())
        {
            return self.run_to_hit(Some(cpu.rip), forward, keep_running);
        }
        let vcpu = self
            .vcpu_of(tid)
            .ok_or_else(|| DebugError::unavailable("no such thread"))?;
        Ok(Some(
            match self.session.step_thread(self.node, vcpu, forward)? {
                Some(vcpu) => {
                    let slot = self.slot_of(vcpu);
                    self.vcpus.swap(slot, tid.get() - 1);
                    StopReason::SignalWithThread {
                        tid,
                        signal: Signal::SIGTRAP,
                    }
                }
                None => self.end_of_history(tid, forward),
            },
        ))
    }

    /// Runs to one of gdb's breakpoints or watchpoints, or to the instruction at `also`.
    fn run_to_hit(
        &mut self,
        also: Option<u64>,
        forward: bool,
        keep_running: &mut dyn FnMut() -> bool,
    ) -> Result<Option<StopReason<u64>>, DebugError> {
        self.write_watches.retain(|_, watch| watch.is_inserted);
        let pieces = self
            .write_watches
            .iter()
            .flat_map(|(&(address, length), watch)| {
                WriteWatch::covering(&watch.space, address, length)
                    .into_iter()
                    .map(move |piece| (address, piece))
            });
        let (addresses, watches): (Vec<_>, Vec<_>) = pieces.unzip();
        let (points, mut is_interrupted) = (self.stop_points(also), false);
        let timeline = &mut self.session.timeline;
        let found = match points.addresses == WatchSet::default() && watches.is_empty() {
            true => None,
            false => timeline.find_stop(self.node, &points, &watches, forward, &mut || {
                is_interrupted = is_interrupted || !keep_running();
                !is_interrupted
            })?,
        };
        let Some(stop) = found else {
            if is_interrupted {
                return Ok(None);
            }
            timeline.go_to(if forward {
                timeline.end_ns()
            } else {
                timeline.boot_span(self.node).start
            })?;
            return Ok(Some(self.end_of_history(Tid::MIN, forward)));
        };
        // In reverse, stop before an access takes effect.
        self.is_at_write = matches!(stop.cause, StopCause::Write(_));
        timeline.go_to(if self.is_at_write && !forward {
            stop.before_ns
        } else {
            stop.at_ns
        })?;
        let vcpu = stop.vcpu.unwrap_or(0) as usize;
        let watch = match stop.cause {
            StopCause::Write(index) => Some((addresses[index], WatchKind::Write)),
            StopCause::Breakpoint(data) => {
                data.and_then(|data| self.watch_kinds.get(usize::from(data)).copied())
            }
        };
        if watch.is_some() && !self.is_at_write && !forward {
            self.session.step(self.node, vcpu, false)?;
        }
        self.notice = stop
            .vcpu
            .is_none()
            .then(|| "A device writes the watched memory here.".to_owned());
        let tid = self.follow_migration(vcpu);
        Ok(Some(
            watch.map_or(StopReason::SwBreak(tid), |(addr, kind)| StopReason::Watch {
                tid,
                kind,
                addr,
            }),
        ))
    }

    fn slot_of(&self, vcpu: usize) -> usize {
        self.vcpus.iter().position(|own| *own == vcpu).unwrap_or(0)
    }

    /// The gdb thread of a vCPU that has stopped. A user thread keeps its gdb thread when it moves to another
    /// vCPU, because `next` and `finish` ignore stops of other threads.
    fn follow_migration(&mut self, vcpu: usize) -> Tid {
        let cpus = self.session.vcpu_states(self.node).unwrap_or_default();
        let (thread, slot) = (cpus.get(vcpu).and_then(user_thread), self.slot_of(vcpu));
        let known = self
            .last_user_threads
            .iter()
            .position(|known| thread.is_some() && *known == thread);
        self.vcpus.swap(slot, known.unwrap_or(slot));
        Tid::MIN.saturating_add(known.unwrap_or(slot))
    }

    fn end_of_history(&mut self, tid: Tid, forward: bool) -> StopReason<u64> {
        self.notice = self.session.reboot_notice(self.node).filter(|_| !forward);
        let pos = if forward {
            ReplayLogPosition::End
        } else {
            ReplayLogPosition::Begin
        };
        StopReason::ReplayLog {
            tid: Some(tid),
            pos,
        }
    }
}
