//! The search for the nearest hit of a breakpoint or watchpoint.

use std::ops::Range;

use chaosrun_vmm::machine::{BreakpointHit, BreakpointSet, Machine, MachineProbe, ProbedSlice};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::{CpuState, WatchSet};

use super::ReplayTimeline;
use super::observe::COARSE_INSTRUCTIONS;
use crate::run::RunError;

const PAGE_SIZE: u64 = 4096;

/// Bytes of one page that are watched for writes. The watch is on physical memory, so it sees the kernel,
/// devices and other processes, and ignores what other processes have at the same address.
#[derive(Clone)]
pub struct WriteWatch {
    /// A state whose page tables map `address`.
    pub space: CpuState,
    /// The virtual address of the first byte.
    pub address: u64,
    /// The number of bytes.
    pub length: u64,
}

impl WriteWatch {
    /// Splits a range at page boundaries.
    pub fn covering(space: &CpuState, address: u64, length: u64) -> Vec<Self> {
        let (mut address, end, mut all) = (address, address.saturating_add(length), Vec::new());
        while address < end {
            let length = (PAGE_SIZE - address % PAGE_SIZE).min(end - address);
            all.push(Self {
                space: space.clone(),
                address,
                length,
            });
            address += length;
        }
        all
    }

    /// The physical addresses; empty if the page is not mapped.
    pub fn physical(&self, machine: &Machine) -> Range<u64> {
        let start = machine.physical_address(&self.space, self.address);
        start.map_or(0..0, |start| start..start + self.length)
    }
}

/// Why a replay stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// As in [`BreakpointHit::data`].
    Breakpoint(Option<u8>),
    /// The index of a [`WriteWatch`].
    Write(usize),
}

/// A stop of a replay.
#[derive(Debug, Clone)]
pub struct TimelineStop {
    /// The reason for the stop.
    pub cause: StopCause,
    /// `None` is a device.
    pub vcpu: Option<u32>,
    /// The time of the stop. A write has taken effect by then.
    pub at_ns: u64,
    /// For a write, a time just before it.
    pub before_ns: u64,
}

#[derive(Clone)]
struct StopProbe {
    breakpoints: BreakpointSet,
    watches: Vec<WriteWatch>,
    ranges: Vec<Range<u64>>,
    /// The watches mean nothing in a later boot.
    watch_until: u64,
    origin: u64,
    forward: bool,
    single_steps: bool,
    found: Option<TimelineStop>,
}

impl StopProbe {
    fn offer(&mut self, cause: StopCause, vcpu: Option<u32>, span: Range<u64>) {
        let counts = match cause {
            StopCause::Write(_) if span.start >= self.watch_until => false,
            _ if self.forward => self.found.is_none() && span.end > self.origin,
            StopCause::Breakpoint(_) => span.end < self.origin,
            StopCause::Write(_) => span.end <= self.origin || vcpu.is_some() && !self.single_steps,
        };
        if counts {
            self.found = Some(TimelineStop {
                cause,
                vcpu,
                at_ns: span.end,
                before_ns: span.start,
            });
        }
    }
}

impl MachineProbe for StopProbe {
    fn breakpoints(&self) -> Option<&BreakpointSet> {
        Some(&self.breakpoints).filter(|set| set.addresses != WatchSet::default())
    }

    fn watched_ranges(&self) -> &[Range<u64>] {
        &self.ranges
    }

    fn max_instructions(&self) -> u64 {
        if self.single_steps {
            1
        } else {
            COARSE_INSTRUCTIONS
        }
    }

    fn on_slice(&mut self, slice: &ProbedSlice<'_>) {
        // Going forward, a page that is mapped, copied or unmapped counts as written.
        let mut pairs = self
            .watches
            .iter()
            .zip(&self.ranges)
            .filter(|_| self.forward);
        let moved = pairs.position(|(watch, range)| watch.physical(slice.machine) != *range);
        let write = slice.written.or(moved).map(StopCause::Write);
        for cause in write
            .into_iter()
            .chain(slice.hit.map(StopCause::Breakpoint))
        {
            self.offer(cause, Some(slice.vcpu), slice.span_ns.clone());
        }
    }

    fn on_device_write(&mut self, at_ns: u64, range: usize) {
        // Whether the state at exactly that time includes the write depends on the device.
        if !self.single_steps {
            self.offer(
                StopCause::Write(range),
                None,
                at_ns.saturating_sub(1)..at_ns + 1,
            );
        }
    }
}

impl ReplayTimeline<'_> {
    /// Finds a node's next breakpoint or watchpoint hit after the current position or, unless
    /// `forward`, the last one before it in the same boot. Returns `None` if there is none, or if
    /// `keep_going`, which is polled, returns `false`. The position does not change.
    ///
    /// # Errors
    /// Fails if the VMM fails, or if the node's engine does not support breakpoints.
    pub fn find_hit(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        forward: bool,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        let stop = self.find_stop(node, breakpoints, &[], forward, keep_going)?;
        Ok(stop.and_then(|stop| match stop.cause {
            StopCause::Breakpoint(data) => Some(BreakpointHit {
                time: VirtTime(stop.at_ns),
                vcpu: stop.vcpu?,
                data,
            }),
            StopCause::Write(_) => None,
        }))
    }

    /// Like [`Self::find_hit`], and also stops at writes. One that has just completed lies backwards.
    pub fn find_stop(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        watches: &[WriteWatch],
        forward: bool,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<TimelineStop>, RunError> {
        let boot = self.boot_span(node);
        let translate = |machine: &Machine| {
            watches
                .iter()
                .map(|watch| watch.physical(machine))
                .collect()
        };
        let probe = StopProbe {
            breakpoints: breakpoints.clone(),
            watches: watches.to_vec(),
            ranges: self.inspect(node, translate)?.unwrap_or_default(),
            watch_until: boot.end,
            origin: self.now_ns(),
            forward,
            single_steps: false,
            found: None,
        };
        let limit = match forward {
            true if self.is_diverted() => boot.end,
            true => self.end_ns(),
            false => boot.start,
        };
        let mut is_cancelled = false;
        let found = self.search(limit, |timeline, span| {
            let found = timeline.scan_for_stop(node, span, &probe, &mut || {
                is_cancelled = is_cancelled || !keep_going();
                is_cancelled
            })?;
            Ok(if is_cancelled || !keep_going() {
                Some(None)
            } else {
                found.map(Some)
            })
        })?;
        Ok(found.flatten())
    }

    fn scan_for_stop(
        &mut self,
        node: usize,
        mut span: Range<u64>,
        probe: &StopProbe,
        is_cancelled: &mut dyn FnMut() -> bool,
    ) -> Result<Option<TimelineStop>, RunError> {
        let mut is_done =
            |probe: &StopProbe| probe.forward && probe.found.is_some() || is_cancelled();
        while !span.is_empty() {
            let coarse = self
                .observe(node, span.clone(), probe.clone(), &mut is_done)?
                .get()
                .found
                .take();
            let Some(TimelineStop {
                cause: StopCause::Write(_),
                vcpu: Some(_),
                at_ns,
                before_ns,
            }) = coarse
            else {
                return Ok(coarse);
            };
            let fine = StopProbe {
                single_steps: true,
                ..probe.clone()
            };
            let exact = self
                .observe(node, before_ns..at_ns + 1, fine, &mut is_done)?
                .get()
                .found
                .take();
            if exact.is_some() || probe.forward {
                return Ok(exact.or(coarse));
            }
            // An instruction can last several nanoseconds, and this one ends after the origin.
            span.end = before_ns.min(span.end - 1);
        }
        Ok(None)
    }
}
