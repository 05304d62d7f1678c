//! What a search has found: made smaller, written as a scenario of its own, run from power-on and reported.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use super::artifact::open_store;
use super::inputs::{ImageBundler, store_for_stored_plans};
use super::out::finding_dirs::FindingDirs;
use super::out::{OutputDir, SCENARIO, writing};
use super::progress::say;
use super::recompile::compile_derived;
use super::sweep::{ReplayMode, SelectedScenario, Sweep};
use super::{Exit, Failure, OrExit, interrupt};
use crate::artifact::node_image::{NodeImage, node_images};
use crate::explore::minimize::Minimized;
use crate::explore::reproducer::{Reproducer, scenario_text};
use crate::explore::search::{Search, Witness};
use crate::outcome::Verdict;
use crate::outcome::model::{ErrorCause, RunReport, ToolError};
use crate::outcome::text::{shell_line, short_line};
use crate::plan::CompiledPlan;
use crate::plan::model::{ForkSpec, RedrawSpec};
use crate::property::ReachabilityTally;

/// A finding is a scenario that includes the one that was searched.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("`{}` is not valid any more, so that what was found in it can't be run", .0.display())]
#[diagnostic(
    code(chaosrun::explore::edited),
    help("put it back as it was; `chaosrun resume DIR` then reports what was found")
)]
struct ScenarioEdited(PathBuf);

/// A violated property, and the way to it.
pub(super) struct FindingCandidate<'a> {
    /// The exploration's scenario, with what its nodes boot.
    pub sweep: &'a Sweep<'a>,
    /// Its number, from one.
    pub number: usize,
    /// The property.
    pub property: String,
    /// From when on which seeds are others.
    pub forks: Vec<ForkSpec>,
    /// Which single decisions are others.
    pub redraws: Vec<RedrawSpec>,
    /// Who found it, as a sentence.
    pub provenance: String,
    /// In how many timelines it was seen.
    pub timelines: u64,
    /// Whether a search found it, so that earlier findings in the folder belong to the same search.
    pub is_searched: bool,
    /// A file for its scenario besides the one among the reports, and the project's scenario, which that
    /// file includes.
    pub keep: Option<(&'a Path, &'a Path)>,
}

/// Reports what a search has found. What fails together with another one is told with it.
pub(super) struct FindingReporter<'a> {
    sweep: &'a Sweep<'a>,
    findings: &'a FindingDirs<'a>,
    reported: BTreeSet<String>,
    count: usize,
}

impl<'a> FindingReporter<'a> {
    /// One whose reports go into `findings`.
    pub fn new(sweep: &'a Sweep<'a>, findings: &'a FindingDirs<'a>) -> Self {
        Self {
            sweep,
            findings,
            reported: BTreeSet::new(),
            count: 0,
        }
    }

    /// One for use while the search goes on. It leaves the findings of an earlier invocation as they are.
    pub fn continuing(sweep: &'a Sweep<'a>, findings: &'a FindingDirs<'a>) -> Self {
        let earlier = findings.earlier();
        Self {
            reported: earlier.values().flat_map(|it| it.failed.clone()).collect(),
            count: earlier.keys().last().copied().unwrap_or(0),
            ..Self::new(sweep, findings)
        }
    }

    /// What was found that was not reported yet, in the order in which it was found.
    fn next(&mut self, search: &Search) -> Option<(FindingCandidate<'a>, u64)> {
        let new = search.found.iter();
        let new = new.filter(|(property, _)| !self.reported.contains(*property));
        let (property, found) =
            new.min_by_key(|(property, found)| (found.first.round, found.first.at_ns, *property))?;
        self.reported.insert(property.clone());
        self.count += 1;
        let finding = self.finding(self.count, property, &found.first, found.branches);
        Some((finding, found.first.round))
    }

    fn finding(
        &self,
        number: usize,
        property: &str,
        by: &Witness,
        timelines: u64,
    ) -> FindingCandidate<'a> {
        FindingCandidate {
            sweep: self.sweep,
            number,
            property: property.to_owned(),
            forks: by.forks.clone(),
            redraws: by.redraws.clone(),
            provenance: format!("`chaosrun explore` found it in round {}.", by.round),
            timelines,
            is_searched: true,
            keep: None,
        }
    }

    /// Reports what is new while the search goes on, as it was found, so that nobody has to wait for the end
    /// to look at it, and nothing is lost if there is none. What can't be written now is told at the end.
    pub fn report_new(&mut self, search: &Search) {
        while let Some((finding, round)) = self.next(search) {
            if let Ok(report) = finding.report_early(self.findings) {
                self.reported.extend(failed_properties(&report));
                say(&format!(
                    "chaosrun: `{}` fails in round {round}; `{}` looks into it",
                    short_line(&finding.property),
                    shell_line(&[
                        "chaosrun",
                        "debug",
                        &finding.directory(self.findings).to_string_lossy()
                    ]),
                ));
            }
        }
    }

    /// Reports all that the search has found when it is over, made smaller if that is wanted. Then a property
    /// is reported again, up to `most` findings, where it fails without a kind of fault that it needed
    /// before.
    pub fn report_all(
        mut self,
        search: &Search,
        minimize: bool,
        max: usize,
    ) -> Result<Vec<RunReport>, Failure> {
        let (mut reports, mut reduced) = (Vec::new(), Vec::new());
        while let Some((finding, _)) = self.next(search) {
            let minimized = match minimize {
                true => finding.minimize(self.findings)?,
                false => None,
            };
            let report = finding.report(self.findings, minimized.as_ref())?;
            self.reported.extend(failed_properties(&report));
            reports.push(report);
            let kinds = minimized.map(|minimized| minimized.fault_kinds());
            reduced.extend(
                kinds
                    .filter(|kinds| !kinds.is_empty())
                    .map(|kinds| (finding.property, vec![kinds])),
            );
        }
        for (property, mut known) in reduced {
            let found = &search.found[&property];
            for witness in &found.others {
                let finding = self.finding(reports.len() + 1, &property, witness, found.branches);
                if reports.len() < max
                    && let Some(minimized) = finding.minimize(self.findings)?
                    && !known
                        .iter()
                        .any(|known| known.is_subset(&minimized.fault_kinds()))
                {
                    known.push(minimized.fault_kinds());
                    reports.push(finding.report(self.findings, Some(&minimized))?);
                }
            }
        }
        // Made smaller, fewer may be left than there were while the search went on.
        self.findings
            .truncate(reports.len())
            .or_exit(Exit::HostCannot)?;
        Ok(reports)
    }
}

impl FindingCandidate<'_> {
    /// Makes it smaller, if it can be and nobody interrupts that.
    pub fn minimize(&self, findings: &FindingDirs<'_>) -> Result<Option<Minimized>, Failure> {
        if interrupt::is_set() {
            return Ok(None);
        }
        let dir = findings.create(self.number).or_exit(Exit::HostCannot)?;
        let mut minimized = self.minimize_faults(&dir, &self.drawn());
        if let Some(minimized) = &mut minimized {
            self.remove_nodes(&dir, minimized);
        }
        Ok(minimized)
    }

    /// Runs it as a scenario of its own, in a folder of its own, and reports it.
    pub fn report(
        &self,
        findings: &FindingDirs<'_>,
        minimized: Option<&Minimized>,
    ) -> Result<RunReport, Failure> {
        let drawn = self.drawn();
        let reproducer = minimized.map_or(&drawn, |minimized| &minimized.difference);
        if let Some((file, original)) = self.keep {
            let dir = file.parent().filter(|dir| *dir != Path::new(""));
            let dir = dir.unwrap_or(Path::new("."));
            writing(dir, || fs::create_dir_all(dir)).or_exit(Exit::HostCannot)?;
            let text = self.text_including(original, dir, reproducer, minimized);
            writing(file, || File::create_new(file)?.write_all(text.as_bytes()))
                .or_exit(Exit::HostCannot)?;
            say(&format!("chaosrun: kept as {}", file.display()));
        }
        let dir = findings.create(self.number).or_exit(Exit::HostCannot)?;
        // If minimizing was interrupted this time, an earlier result is at least as good.
        let earlier = minimized
            .is_none()
            .then(|| self.earlier(findings))
            .flatten();
        let new = || (self.text(&dir, reproducer, minimized), reproducer.seed);
        let (text, seed) = earlier.unwrap_or_else(new);
        let places = findings
            .replace(self.number, &text)
            .or_exit(Exit::HostCannot)?;
        self.run_in(&places, (&text, seed), minimized, false)
    }

    /// The scenario and seed with which an earlier invocation showed this finding, if they still mean
    /// the same.
    fn earlier(&self, findings: &FindingDirs<'_>) -> Option<(String, u64)> {
        let earlier = findings.earlier().get(&self.number)?;
        let original = &self.sweep.selected.compiled;
        let plan = compile_derived(original, &self.directory(findings), &earlier.text)?.plan;
        let is_same = earlier.failed.contains(&self.property) && plan.hash() == earlier.plan;
        (self.is_searched && is_same).then(|| (earlier.text.clone(), earlier.seed))
    }

    /// As [`FindingCandidate::report`], while something else is under way: as it was found, with a page of its own.
    fn report_early(&self, findings: &FindingDirs<'_>) -> Result<RunReport, Failure> {
        let dir = findings.create(self.number).or_exit(Exit::HostCannot)?;
        let drawn = self.drawn();
        let text = self.text(&dir, &drawn, None);
        let places = findings
            .replace(self.number, &text)
            .or_exit(Exit::HostCannot)?;
        let places = places.standalone();
        let report = self.run_in(&places, (&text, drawn.seed), None, true)?;
        let written = places.write_documents(std::slice::from_ref(&report));
        written.or_exit(Exit::HostCannot)?;
        Ok(report)
    }

    fn directory(&self, findings: &FindingDirs<'_>) -> PathBuf {
        findings.path(self.number)
    }

    /// What makes the difference where it was found.
    pub(super) fn drawn(&self) -> Reproducer {
        let plan = &self.sweep.selected.compiled.plan;
        Reproducer::drawn(plan, self.sweep.seeds[0], &self.forks, &self.redraws)
    }

    fn run_in(
        &self,
        places: &OutputDir,
        (text, seed): (&str, u64),
        minimized: Option<&Minimized>,
        quiet: bool,
    ) -> Result<RunReport, Failure> {
        let file = places
            .write_text(SCENARIO, text)
            .or_exit(Exit::HostCannot)?;
        let edited = || ScenarioEdited(self.sweep.selected.file.clone());
        let compiled = compile_derived(&self.sweep.selected.compiled, places.path(), text)
            .ok_or_else(edited)
            .or_exit(Exit::InvalidScenario)?;
        let selected = SelectedScenario {
            file,
            hash: blake3::hash(text.as_bytes()).to_hex().to_string(),
            compiled,
            recorded: None,
        };
        let images = self.images(&selected.compiled)?;
        let own = ImageBundler::new(&selected, &images);
        let is_whole = images.len() == self.sweep.images.len();
        let sweep = Sweep {
            selected: &selected,
            images: &images,
            bundler: if is_whole { self.sweep.bundler } else { &own },
            out_dir: places,
            seeds: vec![seed],
            other_runs: ReachabilityTally::default(),
            record: true,
            replays: ReplayMode::None,
            quiet,
            // Else Ctrl-C would make a failure inconclusive, and take its recording.
            interruptible: false,
            ..*self.sweep
        };
        let mut reports = sweep.reports()?;
        let mut report = reports.pop().expect("a run has a report");
        self.annotate(&mut report, minimized);
        Ok(report)
    }

    /// What the nodes of one of its scenarios boot. Each knows the others.
    pub(super) fn images(&self, compiled: &CompiledPlan) -> Result<Vec<NodeImage>, Failure> {
        if compiled.plan.nodes.len() == self.sweep.images.len() {
            return Ok(self.sweep.images.to_vec());
        }
        let store = match self.sweep.selected.recorded {
            Some(_) => store_for_stored_plans()?,
            None => open_store()?,
        };
        node_images(&store, &compiled.plan, &compiled.origins).or_exit(Exit::HostCannot)
    }

    pub(super) fn text(
        &self,
        dir: &Path,
        reproducer: &Reproducer,
        minimized: Option<&Minimized>,
    ) -> String {
        self.text_including(&self.sweep.selected.file, dir, reproducer, minimized)
    }

    fn text_including(
        &self,
        original: &Path,
        dir: &Path,
        reproducer: &Reproducer,
        minimized: Option<&Minimized>,
    ) -> String {
        let plan = &self.sweep.selected.compiled.plan;
        let variant = match plan.variant.as_str() {
            "" => String::new(),
            variant => format!("-{variant}"),
        };
        let name = match self.keep.and_then(|(file, _)| file.file_stem()) {
            Some(name) => name.to_string_lossy().into_owned(),
            None => format!("{}{variant}-finding-{}", plan.name, self.number),
        };
        let mut about = format!(
            "`{}` fails here. {}\n",
            short_line(&self.property),
            self.provenance
        );
        if let Some(minimized) = minimized.filter(|minimized| minimized.faults_before > 0) {
            about.push_str(&format!("It {}.\n", minimized.claim()));
        }
        if self.keep.is_none() {
            about.push_str(
                "To keep it as a test, copy it and fix the path of the file that it includes.",
            );
        }
        scenario_text(&name, &about, plan, original, dir, reproducer)
    }

    /// Says in its report what the search knows besides; or that the finding did not show again, in which
    /// case a run is no function of its inputs.
    fn annotate(&self, report: &mut RunReport, minimized: Option<&Minimized>) {
        let mut findings = report.findings.iter_mut();
        if let Some(finding) = findings.find(|finding| finding.property == self.property) {
            finding.seen_in_timelines = self.timelines;
            if let Some(minimized) = minimized {
                finding.faults.minimal = minimized.complete;
                finding.faults.original_count = minimized.faults_before as u64;
                if !minimized.complete {
                    report
                        .notes
                        .push(format!("`{}` {}", self.property, minimized.claim()));
                }
            } else if interrupt::is_set() {
                let note = "chaosrun was interrupted; the finding was not minimized this time";
                report.notes.push(note.to_owned());
            }
            return;
        }
        // Its `wall-limit` was reached, which is told already.
        if (report.errors.iter()).any(|error| error.code == "chaosrun::run::stopped") {
            return;
        }
        report.errors.push(ToolError {
            cause: ErrorCause::Internal,
            code: "chaosrun::explore::not_shown_again".to_owned(),
            message: format!(
                "`{}` failed before, and not on the same way from power-on",
                self.property
            ),
            help: Some(
                "this is a defect of chaosrun; please report it with the scenario".to_owned(),
            ),
        });
        *report = report.clone().finish();
    }
}

/// The properties that a report says are violated.
pub(super) fn failed_properties(report: &RunReport) -> impl Iterator<Item = String> {
    let failed = report
        .properties
        .iter()
        .filter(|property| property.verdict == Verdict::Fail);
    failed.map(|property| property.name.clone())
}
