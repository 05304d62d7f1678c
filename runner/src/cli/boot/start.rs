//! Where a machine begins: at power-on, where an earlier `chaosrun boot` of the same machine left it in the
//! cache, or where one was kept in a file.

use std::path::Path;

use chaosrun_vmm::SOURCES;
use chaosrun_vmm::engine::{EngineKind, EngineOptions};
use chaosrun_vmm::machine::{Machine, MachineError};
use chaosrun_vmm::model::MachineModel;
use miette::Diagnostic;
use thiserror::Error;

use super::super::artifact::open_store;
use super::super::guest::{Guest, GuestArgs, refused};
use super::super::progress::say;
use super::super::session::{self, Limits};
use super::super::{Exit, Failure, OrExit};
use crate::artifact::Hoard;
use crate::outcome::time::human_duration;
use crate::recording::{Course, FileError, Hardware, KeptError, KeptMachine};

/// How many instructions have to be executed for a machine to be kept in the cache. They take two seconds or
/// so, and to write it half a second.
const MANY: u64 = 1_000_000_000;

/// A file does not have a machine that can go on, or none can be kept.
#[derive(Debug, Error, Diagnostic)]
enum KeepError {
    #[error("the machine in `{path}` can't be used")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("`chaosrun boot KERNEL --for 5s --keep FILE` makes such a file")
    )]
    Unusable { path: String, source: FileError },
    #[error("the machine in `{path}` does not go on")]
    #[diagnostic(
        code(chaosrun::boot::unusable),
        help("`chaosrun boot KERNEL --for 5s --keep FILE` makes such a file")
    )]
    Stands { path: String, source: KeptError },
    #[error("`{path}` was saved by another development build of chaosrun")]
    #[diagnostic(
        code(chaosrun::boot::other_build),
        help(
            "its machine model is unreleased and may have changed; resume it with the build that saved it"
        )
    )]
    OtherBuild { path: String },
    #[error("the machine in `{path}` is already at {}", human_duration(*now_ns))]
    #[diagnostic(code(chaosrun::boot::past), help("`--for` counts from power-on"))]
    Past { path: String, now_ns: u64 },
    #[error("the machine can't be kept")]
    #[diagnostic(code(chaosrun::boot::not_kept))]
    NotKept { source: KeptError },
    #[error("can't write `{path}`")]
    #[diagnostic(code(chaosrun::boot::unwritable))]
    Unwritable { path: String, source: FileError },
}

/// A machine that is to go on.
pub(super) struct Start {
    pub machine: Machine,
    pub course: Course,
    pub hardware: Hardware,
    /// Where it is kept for the next time, if it may be.
    cache: Option<Cached>,
}

/// A place in the cache.
struct Cached {
    files: Hoard,
    name: String,
}

impl Cached {
    /// The place of a machine whose state is hashed so often.
    fn of(hardware: &Hardware, model: MachineModel, limits: &Limits) -> Result<Self, Failure> {
        let files = Hoard::of_machines(&open_store()?).or_exit(Exit::HostCannot)?;
        let parts = (SOURCES, model, hardware, limits.hash_every);
        let text = serde_json::to_vec(&parts).unwrap_or_default();
        let name = format!("{:.32}", blake3::hash(&text).to_hex());
        Ok(Self { files, name })
    }

    /// The machine that is there, if a run with these limits comes by. What is damaged is removed and told.
    fn find(&self, limits: &Limits, options: EngineOptions) -> Option<(Machine, Course)> {
        let file = self.files.load(&self.name)?;
        let found = KeptMachine::from_bytes(&file).map_err(|error| error.to_string());
        let found = found.and_then(|kept| kept.ok_or_else(|| "it is of another kind".to_owned()));
        let found = found.and_then(|kept| kept.resume(options).map_err(|error| error.to_string()));
        match found {
            Ok((machine, course)) => {
                session::passes(&course, machine.now(), limits).then_some((machine, course))
            }
            Err(why) => {
                let path = self.files.path(&self.name);
                let path = path.display();
                say(&format!(
                    "chaosrun: {path} is not used, and executed again: {why}"
                ));
                self.files.remove(&self.name);
                None
            }
        }
    }
}

impl Start {
    /// The machine that a command line asks for. `cached` tells whether it may come from the cache.
    pub fn new(args: GuestArgs, limits: &Limits, cached: bool) -> Result<Self, Failure> {
        if let Some(kept) = open(&args.kernel)? {
            return Self::from_file(kept, args, limits);
        }
        let (options, model) = (args.engine_options(), args.model);
        let guest = Guest::load(args)?;
        let hardware = guest.hardware();
        let exact = hardware.engine == EngineKind::Exact;
        let cache = (cached && exact).then(|| Cached::of(&hardware, model, limits));
        let cache = cache.transpose()?;
        let known = cache.as_ref().and_then(|cache| cache.find(limits, options));
        let (machine, course) = match known {
            Some(known) => known,
            None => (guest.machine(&hardware)?, Course::new(true)),
        };
        Ok(Self {
            machine,
            course,
            hardware,
            cache,
        })
    }

    fn from_file(kept: KeptMachine, args: GuestArgs, limits: &Limits) -> Result<Self, Failure> {
        let options = args.engine_options();
        let path = args.kernel;
        let (machine, course) = match kept.resume(options) {
            Ok(resumed) => resumed,
            Err(KeptError::Machine(source @ MachineError::Engine(_))) => {
                return Err(refused(&path, source));
            }
            Err(source) => return Err(KeepError::Stands { path, source }).or_exit(Exit::Usage),
        };
        if limits.end.is_some_and(|end| end < kept.at_ns) {
            let now_ns = kept.at_ns;
            return Err(KeepError::Past { path, now_ns }).or_exit(Exit::Usage);
        }
        Ok(Self {
            machine,
            course,
            hardware: kept.hardware,
            cache: None,
        })
    }

    /// Keeps the machine as it is now: in `file` if there is one, and in the cache if many
    /// instructions were `executed` for it.
    pub fn keep(&mut self, file: Option<&Path>, executed: u64) -> Result<(), Failure> {
        let cache = self.cache.take().filter(|_| executed >= MANY);
        if file.is_none() && cache.is_none() {
            return Ok(());
        }
        let kept = KeptMachine::new(self.hardware.clone(), &mut self.machine, &self.course);
        let kept = match kept {
            Ok(kept) => kept,
            // What can't be kept is executed again.
            Err(_) if file.is_none() => return Ok(()),
            Err(source) => return Err(KeepError::NotKept { source }).or_exit(Exit::HostCannot),
        };
        if let Some(file) = file {
            let unwritable = |source| KeepError::Unwritable {
                path: file.display().to_string(),
                source,
            };
            kept.write(file)
                .map_err(unwritable)
                .or_exit(Exit::HostCannot)?;
        }
        if let Some(Cached { files, name }) = cache {
            // What the cache's disk refuses is executed again.
            let bytes = kept.to_bytes().map_err(|error| error.to_string());
            let store = |bytes: Vec<u8>| {
                files
                    .store(&name, &bytes)
                    .map_err(|error| error.to_string())
            };
            if let Err(why) = bytes.and_then(store) {
                let path = files.path(&name);
                say(&format!(
                    "chaosrun: the machine was not kept as {}: {why}",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

/// The machine in a file, if it has one.
///
/// # Errors
/// It can't go on here.
pub(in super::super) fn open(path: &str) -> Result<Option<KeptMachine>, Failure> {
    if !Path::new(path).is_file() {
        return Ok(None);
    }
    let path = path.to_owned();
    match KeptMachine::read(Path::new(&path)) {
        Ok(Some(kept)) if !kept.can_resume() => {
            Err(KeepError::OtherBuild { path }).or_exit(Exit::Usage)
        }
        Ok(kept) => Ok(kept),
        // Whoever loads kernels says it better.
        Err(FileError::Io(_)) => Ok(None),
        Err(source) => Err(KeepError::Unusable { path, source }).or_exit(Exit::Usage),
    }
}
