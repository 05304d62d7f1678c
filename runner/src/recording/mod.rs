//! Recordings: runs that anyone can run again, in another folder, process or machine, and compare.
//!
//! A run is a function of machine model, plan, seed and tape, so a recording has these, and what came of
//! them: the chain of state hashes and the verdicts. It also has what the nodes booted, as a `bundle`.

mod bundle;
mod file;
mod machine;
mod objects;
mod packed_v3;
mod payload;
mod snapshot;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::Tape;
use serde::{Deserialize, Serialize};

pub use file::{RecordingFileError, read, write};
pub use machine::{MachineEventLog, MachineSnapshot, MachineSnapshotError, MachineSpec};
pub use snapshot::SnapshotFile;

pub(crate) use bundle::{Bundle, BundleContents, BundleError};
pub(crate) use objects::share;

use crate::artifact::node_image::NodeImage;
use crate::artifact::provenance::{PinnedPackages, Provenance};
use crate::outcome::model::Verdict;
use crate::plan::{Plan, PlanOrigins};
use crate::run::RunOutcome;

/// Where a file is that was named in `folder`: by the same name if that leads to one from here, as it does in
/// a project that was moved.
pub(crate) fn resolve_path(dir: &Path, name: impl AsRef<Path>) -> PathBuf {
    let (name, there) = (name.as_ref(), dir.join(&name));
    match !name.exists() && there.exists() {
        true => there,
        false => name.into(),
    }
}

/// A run, and what came of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording {
    /// The version of chaosrun that recorded it.
    pub chaosrun: String,
    /// The commit of that chaosrun, if it is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The fingerprint of its sources, see [`crate::run::build`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    build: String,
    /// The scenario's file, as it was given.
    pub file: String,
    /// Its text and that of the files that it includes, by their names. The plan is what runs.
    #[serde(default)]
    pub texts: BTreeMap<String, String>,
    /// The plan.
    pub plan: Plan,
    /// Where artifacts of files were on the host that recorded it, by hash.
    pub files: BTreeMap<String, PathBuf>,
    /// The folder in which chaosrun was called, to which relative paths belong.
    #[serde(default)]
    pub folder: PathBuf,
    /// Seed and overrides of all decisions.
    pub tape: Tape,
    /// What each node booted.
    pub images: Vec<ImageDigest>,
    /// The chain of state hashes.
    pub chain: Vec<HashChainLink>,
    /// The last events, up to a mebibyte of them, as lines of `events.jsonl`. They are for people who can't
    /// run it: a run gives all.
    #[serde(default)]
    pub events: Vec<String>,
    /// When it was over, in nanoseconds of virtual time since power-on.
    pub end_ns: u64,
    /// Instructions of all nodes.
    pub instructions: u64,
    /// The verdicts by the properties' names.
    pub verdicts: BTreeMap<String, Verdict>,
    /// The contents of what the nodes booted. Format 3 has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bundle: Option<bundle::BundleManifest>,
    /// The bundle's payload, or the images of a packed recording of format 3. Empty if it is not here.
    #[serde(skip)]
    payload: Arc<[u8]>,
}

/// See [`Recording::events`].
fn last_events(outcome: &RunOutcome) -> Vec<String> {
    let mut remaining = 1_usize << 20;
    let lines = outcome
        .events
        .iter()
        .rev()
        .filter_map(|event| serde_json::to_string(event).ok());
    let fits = |line: String| {
        remaining = remaining.checked_sub(line.len())?;
        Some(line)
    };
    let mut last: Vec<String> = lines.map_while(fits).collect();
    last.reverse();
    last
}

/// What a node booted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageDigest {
    /// The node's name.
    pub node: String,
    /// BLAKE3 of the kernel, in hexadecimal digits.
    pub kernel: String,
    /// BLAKE3 of the initial RAM disk.
    pub initrd: String,
    /// The kernel's command line.
    pub cmdline: String,
}

/// A link of the chain of state hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashChainLink {
    /// When it was taken, in nanoseconds of virtual time since power-on.
    pub time_ns: u64,
    /// The chain up to there.
    #[serde(with = "hex")]
    pub chain: u128,
}

/// 128 bits as hexadecimal digits, for JSON has no numbers of this size.
mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(value: &u128, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(&format_args!("{value:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<u128, D::Error> {
        let text = String::deserialize(input)?;
        u128::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}

impl HashChainLink {
    fn from_hash(hash: &StateHash) -> Self {
        Self {
            time_ns: hash.time.as_nanos(),
            chain: hash.chain,
        }
    }
}

/// What runs of a recording are made of.
#[derive(Debug, Clone, Copy)]
pub struct RunInputs<'a> {
    /// The scenario's file, as it was given.
    pub file: &'a str,
    /// The plan.
    pub plan: &'a Plan,
    /// Where its parts come from.
    pub origins: &'a PlanOrigins,
    /// What its nodes boot.
    pub images: &'a [NodeImage],
    /// Seed and overrides.
    pub tape: &'a Tape,
}

impl Recording {
    /// The recording of a run.
    #[must_use]
    pub fn new(inputs: RunInputs<'_>, outcome: &RunOutcome) -> Self {
        let judged = outcome.judgements.iter();
        Self {
            chain: outcome.chain.iter().map(HashChainLink::from_hash).collect(),
            events: last_events(outcome),
            end_ns: outcome.end_ns,
            instructions: outcome.instructions,
            verdicts: judged.map(|j| (j.name.clone(), j.verdict)).collect(),
            ..Self::at_power_on(inputs)
        }
    }

    /// The recording of a run that has not started.
    fn at_power_on(inputs: RunInputs<'_>) -> Self {
        Self {
            chaosrun: env!("CARGO_PKG_VERSION").to_owned(),
            commit: env!("CHAOSRUN_BUILD_COMMIT").to_owned(),
            build: crate::run::build_id(),
            file: inputs.file.to_owned(),
            texts: inputs.origins.texts.clone(),
            plan: inputs.plan.clone(),
            files: inputs.origins.files.clone(),
            folder: std::env::current_dir().unwrap_or_default(),
            tape: inputs.tape.clone(),
            images: inputs.images.iter().map(image_digest).collect(),
            chain: Vec::new(),
            events: Vec::new(),
            end_ns: 0,
            instructions: 0,
            verdicts: BTreeMap::new(),
            bundle: None,
            payload: Arc::default(),
        }
    }

    /// Refuses names that no scenario can have and that would lead out of the output folder.
    fn check_names(&self) -> Result<(), RecordingFileError> {
        let nodes = self.plan.nodes.iter().map(|node| &node.name);
        let mut names = nodes.chain(self.plan.networks.iter().map(|network| &network.name));
        match names.find(|name| name.contains(['/', '\0']) || name.chars().all(|c| c == '.')) {
            Some(name) => {
                let why = format!("{name:?} is not a valid name for a node or network");
                Err(std::io::Error::new(std::io::ErrorKind::InvalidData, why).into())
            }
            None => Ok(()),
        }
    }

    /// Finds files that are named from where the run was recorded, if that is not here.
    fn resolve_file_paths(&mut self) {
        for path in self.files.values_mut() {
            *path = resolve_path(&self.folder, &*path);
        }
    }

    /// Embeds everything that the nodes boot, so that it replays without the project and the network.
    ///
    /// # Errors
    /// That is too large, or a disk's file has changed.
    pub fn pack(&mut self, images: &[NodeImage]) -> Result<(), RecordingFileError> {
        self.embed(&Bundle::build(images, &Provenance::default())?);
        Ok(())
    }

    /// What the nodes boot, if all of it is embedded.
    ///
    /// # Errors
    /// It is damaged.
    pub fn unpack(&self) -> Result<Option<Vec<NodeImage>>, RecordingFileError> {
        if self.payload.is_empty() || !self.references().is_empty() {
            return Ok(None);
        }
        Ok(Some(match self.bundle() {
            Some(bundle) => bundle.open(None)?.images,
            None => packed_v3::unpack(&self.payload)?,
        }))
    }

    pub(crate) fn embed(&mut self, bundle: &Bundle) {
        self.bundle = Some(bundle.manifest.clone());
        self.payload = Arc::clone(&bundle.payload);
    }

    /// Names a bundle whose payload is in the object store.
    pub(crate) fn refer_to(&mut self, bundle: &Bundle) {
        self.bundle = Some(bundle.manifest.clone());
        self.payload = Arc::default();
    }

    /// Its bundle, if it has one and the payload is here.
    pub(crate) fn bundle(&self) -> Option<Bundle> {
        let manifest = self.bundle.clone().filter(|_| !self.payload.is_empty())?;
        let payload = Arc::clone(&self.payload);
        Some(Bundle { manifest, payload })
    }

    /// Whether it names a payload that was not found in an object store.
    pub(crate) fn lacks_payload(&self) -> bool {
        self.bundle.is_some() && self.payload.is_empty()
    }

    /// The size of what is embedded, in bytes.
    pub(crate) fn embedded_bytes(&self) -> usize {
        self.payload.len()
    }

    /// The Debian packages that it names instead of embedding them.
    pub(crate) fn references(&self) -> Vec<&PinnedPackages> {
        self.bundle
            .iter()
            .flat_map(bundle::BundleManifest::references)
            .collect()
    }

    /// The version and the commit of the chaosrun that recorded it.
    pub(crate) fn recorded_by(&self) -> String {
        match self.commit.as_str() {
            "" => self.chaosrun.clone(),
            commit => format!("{} ({commit})", self.chaosrun),
        }
    }

    /// Whether its machine model may have changed since: it is unreleased, and another build recorded it.
    pub(crate) fn model_may_differ(&self) -> bool {
        !self.tape.model().is_released() && self.build != crate::run::build_id()
    }

    /// The properties that were violated.
    pub fn failed(&self) -> impl Iterator<Item = &str> {
        self.verdicts
            .iter()
            .filter(|(_, verdict)| **verdict == Verdict::Fail)
            .map(|(name, _)| name.as_str())
    }

    /// In what the nodes of this host boot something else, in words; none if nowhere.
    #[must_use]
    pub fn image_mismatch(&self, images: &[NodeImage]) -> Option<String> {
        let ours: Vec<ImageDigest> = images.iter().map(image_digest).collect();
        let differs = |(recorded, own): (&ImageDigest, &ImageDigest)| {
            let ImageDigest {
                node,
                kernel,
                initrd,
                cmdline,
            } = recorded;
            if *kernel != own.kernel {
                Some(format!("the kernel of {node}"))
            } else if *initrd != own.initrd {
                Some(format!("the initial RAM disk of {node}"))
            } else if *cmdline != own.cmdline {
                Some(format!("the kernel's command line of {node}"))
            } else {
                None
            }
        };
        if self.images.len() != ours.len() {
            return Some("the number of nodes".to_owned());
        }
        self.images.iter().zip(&ours).find_map(differs)
    }

    /// Compares the chain of another run.
    #[must_use]
    pub fn compare(&self, chain: &[StateHash]) -> ReproductionResult {
        let links: Vec<HashChainLink> = chain.iter().map(HashChainLink::from_hash).collect();
        let mut pairs = self.chain.iter().zip(&links);
        if let Some((recorded, own)) = pairs.find(|(a, b)| a != b) {
            return ReproductionResult::Differs {
                time_ns: recorded.time_ns.min(own.time_ns),
            };
        }
        match links.len().cmp(&self.chain.len()) {
            std::cmp::Ordering::Equal => ReproductionResult::Same,
            _ => ReproductionResult::Differs {
                time_ns: self.chain.last().map_or(0, |link| link.time_ns),
            },
        }
    }
}

impl Recording {
    /// Compares the chain of another run as far as it goes, which may have been ended early. How many links
    /// are equal, or when the first one is not, in nanoseconds of virtual time since power-on.
    ///
    /// # Errors
    /// The moment of the difference.
    pub fn matching_prefix(&self, chain: &[StateHash]) -> Result<usize, u64> {
        let mut equal = 0;
        for link in chain.iter().map(HashChainLink::from_hash) {
            let at = self.chain.partition_point(|own| own.time_ns < link.time_ns);
            let recorded = self.chain.get(at).filter(|own| own.time_ns == link.time_ns);
            match recorded {
                Some(recorded) if *recorded == link => equal += 1,
                Some(_) => return Err(link.time_ns),
                // The last hash is taken wherever a run ends.
                None => {}
            }
        }
        Ok(equal)
    }
}

/// How another run compares with a recording.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReproductionResult {
    /// All state hashes are equal.
    Same,
    /// From this moment on at the latest it is another run.
    Differs {
        /// Virtual time since power-on at which the difference was seen.
        time_ns: u64,
    },
}

fn image_digest(image: &NodeImage) -> ImageDigest {
    ImageDigest {
        node: image.node.clone(),
        kernel: image.kernel_hash.clone(),
        initrd: image.initrd_hash.clone(),
        cmdline: image.cmdline.clone(),
    }
}
