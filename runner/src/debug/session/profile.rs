//! A sampling profile of a node's guest code over an interval, taken by replay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chaosrun_outcome::outcome::text;
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_vmm::machine::{MachineProbe, ProbedSlice, ProbedThread};
use framehop::x86_64::CacheX86_64;
use serde::Serialize;

use super::files::LoadedModule;
use super::stack::{ProcessUnwinder, symbolize, unwind, unwinder_for};
use super::{DebugError, DebugSession};

/// The CPU time between samples. It is prime, so that it does not keep in step with the guest's timers.
const PERIOD_NS: u64 = 50_021;
/// The number of functions in the summary.
const MAX_LISTED: usize = 30;

/// A program's name and page table root. The root alone is reused by later processes.
type ProcessKey = (Arc<str>, u64);

#[derive(Default)]
struct SamplingProbe {
    unwinders: BTreeMap<u64, ProcessUnwinder>,
    cache: CacheX86_64,
    /// The program that each vCPU last returned to.
    programs: BTreeMap<u32, Arc<str>>,
    /// The program of each page table root at the time when its unwinder was made.
    owners: BTreeMap<u64, Arc<str>>,
    listed_ns: u64,
    busy_ns: u64,
    /// Counts by process, or `None` for the kernel, and by addresses from the innermost.
    samples: BTreeMap<(Option<ProcessKey>, Vec<u64>), u64>,
}

impl MachineProbe for SamplingProbe {
    fn max_instructions(&self) -> u64 {
        PERIOD_NS - self.busy_ns % PERIOD_NS
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        self.programs
            .insert(thread.vcpu, Arc::clone(&thread.identity.program));
        if thread.at_ns <= self.listed_ns || !self.owners.contains_key(&(thread.cr3 >> 12)) {
            self.owners
                .insert(thread.cr3 >> 12, Arc::clone(&thread.identity.program));
        }
    }

    fn on_slice(&mut self, slice: &ProbedSlice<'_>) {
        let taken = self.busy_ns / PERIOD_NS;
        self.busy_ns += slice.span_ns.end - slice.span_ns.start;
        let due @ 1.. = self.busy_ns / PERIOD_NS - taken else {
            return;
        };
        let Ok(cpus) = slice.machine.cpu_states() else {
            return;
        };
        let cpu = &cpus[slice.vcpu as usize];
        let program = self
            .programs
            .get(&slice.vcpu)
            .cloned()
            .unwrap_or("unknown".into());
        let process = in_user_mode(cpu).then_some((program, cpu.cr3 >> 12));
        let stack = match process
            .as_ref()
            .and_then(|(_, root)| self.unwinders.get(root))
        {
            Some(unwinder) => unwind(slice.machine, cpu, unwinder, &mut self.cache),
            None => vec![cpu.rip],
        };
        *self.samples.entry((process, stack)).or_default() += due;
    }
}

/// Where a node spent its CPU time.
#[derive(Debug, Serialize)]
pub(crate) struct GuestProfile {
    interval_ns: u64,
    busy_ns: u64,
    period_ns: u64,
    /// Sample counts by stack: the program or `[kernel]`, then functions from the outermost, joined by `;`.
    stacks: BTreeMap<String, u64>,
}

impl GuestProfile {
    /// The input format of flame graph tools.
    pub fn folded(&self) -> String {
        self.stacks
            .iter()
            .map(|(stack, count)| format!("{stack} {count}\n"))
            .collect()
    }

    /// The shares of programs, and of the innermost functions.
    pub fn summary(&self) -> String {
        let (mut programs, mut functions) = (BTreeMap::new(), BTreeMap::new());
        for (stack, count) in &self.stacks {
            let mut frames = stack.split(';');
            let (program, function) = (
                frames.next().unwrap_or_default(),
                frames.next_back().unwrap_or("?"),
            );
            *programs.entry(program.to_owned()).or_insert(0) += count;
            *functions
                .entry(format!("{program}  {function}"))
                .or_insert(0) += count;
        }
        let total: u64 = self.stacks.values().sum();
        let (busy, interval) = (
            human_duration(self.busy_ns),
            human_duration(self.interval_ns),
        );
        let mut out = format!("busy for {busy} of {interval}; {total} samples\n");
        for counts in [programs, functions] {
            let mut counts = Vec::from_iter(counts);
            counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
            let share = |(name, count): &(String, u64)| {
                format!("{:>6.1} %  {name}\n", 100.0 * *count as f64 / total as f64)
            };
            out.push('\n');
            out.extend(counts.iter().take(MAX_LISTED).map(share));
        }
        out
    }
}

impl DebugSession<'_> {
    /// Profiles a node between two time expressions. Only the processes that exist halfway have symbols.
    pub(crate) fn profile(
        &mut self,
        node: &str,
        from: &str,
        to: &str,
    ) -> Result<GuestProfile, DebugError> {
        let (node, Range { start, end }) = (self.node(node)?, self.parse_interval(from, to)?);
        self.timeline.go_to(start.midpoint(end))?;
        let (table, kernel) = (
            self.process_table(node).unwrap_or_default(),
            self.kernel_symbols(node),
        );
        let kernel = BTreeMap::from_iter(kernel.into_iter().map(|(name, address)| (address, name)));
        let mut modules: BTreeMap<u64, Vec<LoadedModule>> = BTreeMap::new();
        for (thread, cpu) in table
            .threads
            .iter()
            .filter_map(|it| Some((it, it.cpu.as_ref()?)))
        {
            modules
                .entry(cpu.cr3 >> 12)
                .or_insert_with(|| self.modules(node, thread.process, &table));
        }
        let unwinders = modules
            .iter()
            .map(|(root, modules)| (*root, unwinder_for(modules)))
            .collect();
        let probe = SamplingProbe {
            unwinders,
            listed_ns: self.now_ns(),
            ..SamplingProbe::default()
        };
        let probe = self
            .timeline
            .observe(node, start..end, probe, &mut |_| false)?;
        let (probe, mut stacks) = (probe.get(), BTreeMap::new());
        for ((process, addresses), count) in &probe.samples {
            let mut names = Vec::new();
            if let Some((program, root)) = process {
                let known = modules
                    .get(root)
                    .filter(|_| probe.owners.get(root) == Some(program));
                let frames = known
                    .iter()
                    .flat_map(|known| addresses.iter().flat_map(|at| symbolize(known, *at)));
                names.extend(frames.map(|frame| frame.function.unwrap_or("?".to_owned())));
                names.push(if program.is_empty() { "init" } else { program }.to_owned());
            } else {
                names.extend(
                    kernel
                        .range(..=addresses[0])
                        .next_back()
                        .map(|(_, name)| name.clone()),
                );
                names.push("[kernel]".to_owned());
            }
            let names = Vec::from_iter(
                names
                    .iter()
                    .rev()
                    .map(|name| text::line(name, 200).replace(';', ",")),
            );
            *stacks.entry(names.join(";")).or_default() += count;
        }
        Ok(GuestProfile {
            interval_ns: end - start,
            busy_ns: probe.busy_ns,
            period_ns: PERIOD_NS,
            stacks,
        })
    }
}
