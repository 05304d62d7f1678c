//! Measuring source coverage: runs a recording with and without its faults.

use std::collections::BTreeMap;

use chaosrun_judge::report::terminal::TerminalStyle;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::{FaultEffect, ProcessAction};
use chaosrun_simulator::run;
use chaosrun_simulator::run::probes::SharedProbe;

use super::debugger::replay_failed;
use super::monitor::ReplayInterrupter;
use super::{CampaignError, OpenRecording};
use crate::debug::coverage::{ExecutedCode, SourceCoverage};
use crate::debug::session::SymbolizedElf;

/// The plan without faults. Scheduled commands stay, because they are usually the workload.
fn without_faults(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    plan.faults.random.clear();
    plan.faults.schedule.retain_mut(|scheduled| {
        scheduled.faults.retain(|fault| {
            matches!(
                fault.action,
                FaultEffect::Process(ProcessAction::Exec { .. })
            )
        });
        !scheduled.faults.is_empty()
    });
    plan
}

impl OpenRecording {
    /// The coverage of `runs` runs: the recorded one, and others with the following seeds.
    pub(crate) fn coverage(&self, runs: u64) -> Result<SourceCoverage, CampaignError> {
        let (plan, mut programs) = (&self.recording.plan, BTreeMap::new());
        if plan
            .guests
            .keys()
            .any(|guest| self.symbols_of(guest).is_none())
        {
            let found = self
                .debug(TerminalStyle::PLAIN)?
                .binaries_on_nodes()
                .into_iter();
            programs.extend(found.map(|binary| (binary.bytes.to_vec(), binary)));
        }
        for recorded in plan
            .guests
            .keys()
            .filter_map(|guest| self.symbols_of(guest))
        {
            programs.extend(
                SymbolizedElf::open(&recorded.path)
                    .map(|it| (recorded.program.to_vec(), it.into())),
            );
        }
        programs.retain(|_, binary| binary.has_lines());
        let mut coverage = SourceCoverage::default();
        if programs.is_empty() {
            return Ok(coverage);
        }
        let measure = |plan: &Plan, what: &str| {
            self.campaign.note(&format!("measuring coverage {what}"));
            let probe = SharedProbe::new(ExecutedCode::of_programs(
                programs.keys().map(Vec::as_slice),
            ));
            (0..runs)
                .try_for_each(|number| self.run_covered(plan, number, &probe))
                .map(|()| probe)
        };
        let (faulty, calm) = (
            measure(plan, "with faults")?,
            measure(&without_faults(plan), "without faults")?,
        );
        for (loaded, symbols) in &programs {
            coverage.add(loaded, symbols, [&faulty.get(), &calm.get()]);
        }
        Ok(coverage)
    }

    fn run_covered(
        &self,
        plan: &Plan,
        number: u64,
        probe: &SharedProbe<ExecutedCode>,
    ) -> Result<(), CampaignError> {
        let tape = match number {
            0 => self.recording.tape.clone(),
            _ => run::tape(plan, self.recording.tape.seed().wrapping_add(number)),
        };
        let is_replay = number == 0 && *plan == self.recording.plan;
        let mut setup =
            self.run_setup(plan, &tape, self.recording.faults().filter(|_| is_replay))?;
        (0..plan.nodes.len()).for_each(|node| setup.world.set_probe(node, probe.handle()));
        let outcome = run::run(setup, &mut ReplayInterrupter(self.campaign.start_running()))
            .map_err(replay_failed)?;
        if is_replay {
            self.check_replay(&outcome)?;
        }
        self.campaign.require_finished(&outcome)
    }
}
