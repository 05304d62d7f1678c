//! Running the minimizer on a recording, with the options that `run` has.

use std::path::{Path, PathBuf};

use super::{CommonRunArgs, RunUsageError, images};
use crate::cli::findings::{FindingCandidate, failed_properties};
use crate::cli::inputs::ImageBundler;
use crate::cli::out::OutputDir;
use crate::cli::out::finding_dirs::FindingDirs;
use crate::cli::progress::say;
use crate::cli::sweep::{SelectedScenario, Sweep};
use crate::cli::{Exit, Failure, OrExit, recompile};
use crate::outcome::model::{ReportDocument, RunReport};
use crate::recording::{Recording, resolve_path};

impl CommonRunArgs {
    /// Makes the violations of `properties` in a recorded run smaller, with their reports in `folder` unless
    /// `--out` names one that this is not in.
    pub(in crate::cli) fn minimize(
        &mut self,
        mut one: SelectedScenario,
        recording: &Recording,
        properties: &[&str],
        dir: PathBuf,
        keep: Option<&Path>,
    ) -> Result<Exit, Failure> {
        if self.seed.is_some() || self.seeds.is_some() {
            return Err(RunUsageError::Recorded).or_exit(Exit::Usage);
        }
        let seed = recording.tape.seed();
        self.seed = Some(seed);
        let places = self.minimized_places(dir)?;
        let original = resolve_path(&recording.folder, &recording.file);
        recompile::locate(&mut one, &recording.folder, places.path())?;
        let selected = [one];
        let plan = &selected[0].compiled.plan;
        let (images, boots) = (images(&selected)?, self.boot.boot_cache()?);
        let bundler = ImageBundler::new(&selected[0], &images[0]);
        let ready = self.boot.ready_cache()?;
        let sweep = Sweep {
            ready: ready.as_ref().map(|ready| ready as _),
            ..self.sweep(&bundler, &places, &boots)?
        };
        let findings =
            FindingDirs::open(&places, self.discard_findings).or_exit(Exit::HostCannot)?;
        let mut reports: Vec<RunReport> = Vec::new();
        for property in properties {
            // What fails together with another one has been told with it.
            if reports
                .iter()
                .flat_map(failed_properties)
                .any(|name| name == *property)
            {
                continue;
            }
            let finding = FindingCandidate {
                sweep: &sweep,
                number: reports.len() + 1,
                property: (*property).to_owned(),
                forks: plan.run.forks.clone(),
                redraws: plan.run.redraws.clone(),
                provenance: format!("It was first seen in `{}` with seed {seed}.", plan.name),
                timelines: 1,
                is_searched: false,
                keep: keep
                    .filter(|_| reports.is_empty())
                    .map(|file| (file, &*original)),
            };
            let minimized = finding.minimize(&findings)?;
            reports.push(finding.report(&findings, minimized.as_ref())?);
        }
        findings.truncate(reports.len()).or_exit(Exit::HostCannot)?;
        let unwritten = places.write_documents(&reports).err();
        let document = ReportDocument::new(env!("CARGO_PKG_VERSION"), reports);
        self.publish(&document, &selected, unwritten)
    }

    /// The output folder of `minimize`: `--out`, or else `folder` beside the recording.
    fn minimized_places(&mut self, dir: PathBuf) -> Result<OutputDir, Failure> {
        // The results must not displace the finding that is being reduced.
        let whole = |path: &Path| {
            path.canonicalize()
                .or_else(|_| std::path::absolute(path))
                .ok()
        };
        let inner = dir.parent().and_then(whole).or_else(|| whole(&dir));
        let refused = self.out.take_if(|out| {
            inner
                .zip(whole(out))
                .is_some_and(|(inner, out)| inner.starts_with(out))
        });
        if let Some(out) = refused {
            say(&format!(
                "chaosrun: {} has the recording, so reports go to {}",
                out.display(),
                dir.display()
            ));
        }
        OutputDir::create(self.out.get_or_insert(dir)).or_exit(Exit::HostCannot)
    }
}
