//! The attached eBPF programs, as a source of events.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::bpf::{BpfAttachment, BpfMapping, BpfRing, PAGE_SIZE, create_array};
use super::programs::{self, ENABLED, LOST, PID_MAX_LIMIT, ThreadSelector};
use super::target::TargetProcess;
use super::tracefs::{Tracefs, Tracepoint};
use crate::event::KvmEventKind;
use crate::file::KvmTraceScope;
use crate::filter::all_kinds;
use crate::{KvmEvent, KvmKindFilter, KvmTraceError};

pub(super) struct KvmTracer {
    pub kinds: Vec<Arc<KvmEventKind>>,
    attachments: Vec<BpfAttachment>,
    control: BpfMapping,
    ring: BpfRing,
    first_time: Option<u64>,
    events: u64,
    /// The numbers that replace the kernel's global ids, which mean nothing in another run or namespace.
    processes: BTreeMap<u32, u32>,
    threads: BTreeMap<u32, u32>,
}

impl KvmTracer {
    /// Starts tracing. For a command, `root` is the process that is going to start it.
    pub fn start(
        root: &TargetProcess,
        scope: KvmTraceScope,
        kinds: &KvmKindFilter,
        buffer: u32,
    ) -> Result<Self, KvmTraceError> {
        let tracefs = Tracefs::open()?;
        let tracepoints = select_tracepoints(&tracefs, kinds)?;
        let root = root
            .identity()
            .map_err(|error| KvmTraceError::host("look up the process in /proc", error))?;
        let no_map = |error| KvmTraceError::host("create an eBPF map", error);
        let control_map = create_array(PAGE_SIZE as u32).map_err(no_map)?;
        let control = BpfMapping::first_page(&control_map).map_err(no_map)?;
        let ring = BpfRing::new(buffer).map_err(no_map)?;

        let mut attachments = Vec::new();
        let threads = if scope == KvmTraceScope::RunningProcess {
            ThreadSelector::Process(root)
        } else {
            let marks = create_array(PID_MAX_LIMIT).map_err(no_map)?;
            let missing = || {
                KvmTraceError::Unsupported("it has no usable `task_newtask` tracepoint".to_owned())
            };
            let new_task = tracefs.tracepoint("task", "newtask")?.ok_or_else(missing)?;
            let children = scope == KvmTraceScope::CommandAndChildren;
            let code = programs::mark_new_threads(&new_task, &root, children, &marks)
                .ok_or_else(missing)?;
            attachments.push(attach(&new_task, &code)?);
            ThreadSelector::Marked(marks)
        };
        for (index, tracepoint) in tracepoints.iter().enumerate() {
            let code = programs::record_event(tracepoint, index, &threads, &control_map, &ring.map);
            attachments.push(attach(tracepoint, &code)?);
        }
        // One switch for all programs makes every kind cover the same interval.
        control.store(ENABLED, 1);
        Ok(Self {
            kinds: tracepoints
                .into_iter()
                .map(|tracepoint| tracepoint.kind)
                .collect(),
            attachments,
            control,
            ring,
            first_time: None,
            events: 0,
            processes: BTreeMap::new(),
            threads: BTreeMap::new(),
        })
    }

    /// Stops recording and returns the number of lost events. Buffered events can still be read.
    pub fn stop(&mut self) -> Result<u64, KvmTraceError> {
        self.control.store(ENABLED, 0);
        let lost = self.lost()?;
        // Detaching waits for running programs. It is slow, so the others wait until the file is complete.
        self.attachments.pop();
        Ok(lost)
    }

    /// The events that found the buffer full, plus those for which the kernel skipped a program.
    pub fn lost(&self) -> Result<u64, KvmTraceError> {
        let skipped: Result<u64, _> = self
            .attachments
            .iter()
            .map(BpfAttachment::recursion_misses)
            .sum();
        let skipped = skipped.map_err(|error| KvmTraceError::host("count lost events", error))?;
        Ok(self.control.load(LOST) + skipped)
    }

    /// Takes the oldest buffered event.
    pub fn next_event(&mut self) -> Option<KvmEvent> {
        let mut values = self.ring.pop()?;
        let [index, time, ids] = *values.first_chunk()?;
        values.drain(..3);
        let number = |numbers: &mut BTreeMap<u32, u32>, id| {
            let next = numbers.len() as u32 + 1;
            *numbers.entry(id).or_insert(next)
        };
        self.events += 1;
        Some(KvmEvent {
            number: self.events,
            time: time.saturating_sub(*self.first_time.get_or_insert(time)),
            process: number(&mut self.processes, (ids >> 32) as u32),
            thread: number(&mut self.threads, ids as u32),
            kind: Arc::clone(&self.kinds[index as usize]),
            values,
        })
    }
}

impl Drop for KvmTracer {
    /// Detaches in parallel, because each program waits for RCU grace periods.
    fn drop(&mut self) {
        std::thread::scope(|scope| {
            for attachment in self.attachments.drain(..) {
                // If the thread cannot start, the attachment is dropped here.
                let _ = std::thread::Builder::new().spawn_scoped(scope, || drop(attachment));
            }
        });
    }
}

/// A kind that the kernel lacks is an error only if it was asked for by name.
fn select_tracepoints(
    tracefs: &Tracefs,
    kinds: &KvmKindFilter,
) -> Result<Vec<Tracepoint>, KvmTraceError> {
    let mut found = Vec::new();
    for kind in all_kinds().filter(|kind| kinds.selects(kind)) {
        found.extend(tracefs.tracepoint("kvm", kind)?);
    }
    let names: Vec<&str> = found
        .iter()
        .map(|tracepoint| &*tracepoint.kind.name)
        .collect();
    let why = match kinds.first_missing(&names) {
        Some(name) => format!("its kernel has no KVM tracepoint for `{name}`"),
        None if found.is_empty() => "its kernel has no KVM tracepoints".to_owned(),
        None => return Ok(found),
    };
    Err(KvmTraceError::Unsupported(why))
}

fn attach(tracepoint: &Tracepoint, code: &[u64]) -> Result<BpfAttachment, KvmTraceError> {
    let step = format!(
        "attach an eBPF program to the `{}` tracepoint",
        tracepoint.kind.name
    );
    BpfAttachment::new(tracepoint.id, code).map_err(|error| KvmTraceError::host(&step, error))
}
