//! Single machines at a moment, as files: what `chaosrun boot` leaves.
//!
//! A file is sealed, and needs neither kernel nor initial RAM disk. It has what the machine is made of, in
//! JSON, and then what it showed so far and the machine itself.

use std::io::{self, Read, Write};
use std::path::Path;

use chaosrun_vmm::SOURCES;
use chaosrun_vmm::engine::{EngineKind, EngineOptions};
use chaosrun_vmm::envelope::{EnvelopeError, EnvelopeFormat};
use chaosrun_vmm::machine::{
    Interleaving, Machine, MachineConfig, MachineError, StateHash, VmSnapshot,
};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::SnapshotReadError;
use serde::{Deserialize, Serialize};

use super::file::{RecordingFileError, decode, encode, has_magic, read_bounded, write_atomically};

/// The state is stored as it is, and there is nothing to replay it from. So a change to its layout needs a
/// new version and a reader for the old ones.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRMACH\r\n",
    version: 2,
};
/// The largest file, in bytes.
const MAX_FILE_BYTES: u64 = 64 << 30;
/// The most that is remembered of a console, in bytes.
const MAX_CONSOLE_BYTES: usize = 64 << 20;
const ZSTD_LEVEL: i32 = 1;

/// What a machine is made of, and what it boots by hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineSpec {
    /// BLAKE3 of the kernel, in hexadecimal digits.
    pub kernel: String,
    /// That of the initial RAM disk, if there is one.
    pub initrd: Option<String>,
    /// The kernel's command line.
    pub cmdline: String,
    /// RAM in bytes.
    pub memory: u64,
    /// The number of vCPUs.
    pub vcpus: u32,
    /// Whether they have AVX2 and the like.
    pub avx2: bool,
    /// What executes them.
    pub engine: EngineKind,
    /// How they take turns.
    pub interleaving: Interleaving,
    /// What all decisions are drawn from.
    pub seed: u64,
}

impl MachineSpec {
    /// What the machine is, in a few words, for the title of a determinism log. The same inputs give the same
    /// title.
    #[must_use]
    pub fn title(&self) -> String {
        let Self {
            memory,
            vcpus,
            seed,
            interleaving,
            ..
        } = self;
        let hash = self.kernel.get(..16).unwrap_or(&self.kernel);
        format!("kernel {hash} memory {memory} vcpus {vcpus} seed {seed} {interleaving:?}")
    }

    /// [`MachineSpec::config_for`] machine model 1.
    #[must_use]
    pub fn config<'a>(
        &self,
        engine_options: EngineOptions,
        kernel: &'a [u8],
        initrd: Option<&'a [u8]>,
    ) -> MachineConfig<'a> {
        self.config_for(MachineModel::V1, engine_options, kernel, initrd)
    }

    /// The configuration of the machine, which boots `kernel` and `initrd` if it is new.
    #[must_use]
    pub fn config_for<'a>(
        &self,
        model: MachineModel,
        engine_options: EngineOptions,
        kernel: &'a [u8],
        initrd: Option<&'a [u8]>,
    ) -> MachineConfig<'a> {
        MachineConfig {
            model: model.cpu(self.avx2),
            engine: self.engine,
            engine_options,
            memory: self.memory,
            vcpus: self.vcpus,
            initrd,
            cmdline: self.cmdline.clone(),
            tape: Tape::new(self.seed).with_model(model),
            interleaving: self.interleaving,
            ..MachineConfig::new(kernel)
        }
    }
}

/// What came of a machine so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineEventLog {
    /// Its last state hash.
    pub hash: Option<StateHash>,
    /// When that was due.
    pub hashed: VirtTime,
    /// Whether it was last looked at when it always is, and not because its time was up.
    pub on_beat: bool,
    /// What its console said, and by when. `None` if that is not remembered, or was too much.
    said: Option<Vec<(VirtTime, Vec<u8>)>>,
    bytes: usize,
}

impl MachineEventLog {
    /// That of a machine that has not executed anything yet. `said` tells whether its console is remembered,
    /// without which the machine can't be kept.
    #[must_use]
    pub fn new(said: bool) -> Self {
        Self {
            on_beat: true,
            said: said.then(Vec::new),
            ..Self::default()
        }
    }

    /// The console said something.
    pub fn push_console(&mut self, by: VirtTime, output: &[u8]) {
        self.bytes += output.len();
        if self.bytes > MAX_CONSOLE_BYTES {
            self.said = None;
        } else if let Some(said) = &mut self.said {
            said.push((by, output.to_owned()));
        }
    }

    /// What the console said, and by when.
    #[must_use]
    pub fn said(&self) -> &[(VirtTime, Vec<u8>)] {
        self.said.as_deref().unwrap_or_default()
    }
}

/// A machine at a moment.
#[derive(Serialize, Deserialize)]
pub struct MachineSnapshot {
    /// The build of chaosrun that saved it.
    build: String,
    /// Its machine model.
    #[serde(default)]
    pub model: MachineModel,
    /// What it is made of.
    pub hardware: MachineSpec,
    /// When it is, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    #[serde(skip)]
    state: Vec<u8>,
}

/// Why a machine can't be kept, or does not go on.
#[derive(Debug, thiserror::Error)]
pub enum MachineSnapshotError {
    /// Its console said more than is remembered.
    #[error("the console said more than {} MiB", MAX_CONSOLE_BYTES >> 20)]
    SaidTooMuch,
    /// The engine failed, or the machine can't be made.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// What is in the file is not a machine.
    #[error(transparent)]
    Unpack(#[from] SnapshotReadError),
    /// There is no room.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl MachineSnapshot {
    /// Keeps a machine as it is now.
    ///
    /// # Errors
    /// Its console said too much, or its engine failed.
    pub fn new(
        hardware: MachineSpec,
        machine: &mut Machine,
        log: &MachineEventLog,
    ) -> Result<Self, MachineSnapshotError> {
        if log.said.is_none() {
            return Err(MachineSnapshotError::SaidTooMuch);
        }
        let saved = machine.save().map_err(MachineError::from)?;
        let log = postcard::to_allocvec(log).map_err(io::Error::other)?;
        let mut out = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
        out.write_all(&(log.len() as u64).to_le_bytes())?;
        out.write_all(&log)?;
        saved.write(&mut out)?;
        Ok(Self {
            build: SOURCES.to_owned(),
            model: machine.machine_model(),
            hardware,
            at_ns: machine.now().as_nanos(),
            state: out.finish()?,
        })
    }

    /// The machine, and what came of it so far.
    ///
    /// # Errors
    /// It is not what it says, or this host can't run it.
    pub fn resume(
        &self,
        engine_options: EngineOptions,
    ) -> Result<(Machine, MachineEventLog), MachineSnapshotError> {
        let config = (self.hardware).config_for(self.model, engine_options, &[], None);
        let mut input = zstd::Decoder::new(&self.state[..])?;
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let max = 2 * MAX_CONSOLE_BYTES as u64;
        let mut log = Vec::new();
        (&mut input)
            .take(u64::from_le_bytes(length).min(max))
            .read_to_end(&mut log)?;
        let log = postcard::from_bytes(&log).map_err(SnapshotReadError::from)?;
        let saved = VmSnapshot::read(&mut input, &config)?;
        Ok((Machine::resume(&config, &saved)?, log))
    }

    /// Whether this build of chaosrun saved it.
    #[must_use]
    pub fn is_of_this_build(&self) -> bool {
        self.build == SOURCES
    }

    /// Whether this build can resume it: its machine model is released, or this build saved it.
    #[must_use]
    pub fn can_resume(&self) -> bool {
        self.model.is_released() || self.is_of_this_build()
    }

    /// How many bytes its state takes in a file.
    #[must_use]
    pub fn size(&self) -> usize {
        self.state.len()
    }

    /// The content of a file.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn to_bytes(&self) -> Result<Vec<u8>, RecordingFileError> {
        encode(FORMAT, self, ZSTD_LEVEL, &self.state)
    }

    /// What a file has, or `None` if it is one of another kind.
    ///
    /// # Errors
    /// It is damaged, or of another version.
    pub fn from_bytes(file: &[u8]) -> Result<Option<Self>, RecordingFileError> {
        match decode::<Self>(FORMAT, FORMAT.version, file) {
            Ok((snapshot, state)) => Ok(Some(Self {
                state: state.to_vec(),
                ..snapshot
            })),
            Err(RecordingFileError::Seal(EnvelopeError::Magic)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes it to a file, which is there as a whole or not at all.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, path: &Path) -> Result<(), RecordingFileError> {
        write_atomically(path, &self.to_bytes()?)?;
        Ok(())
    }

    /// Whether a file begins as one of a machine does.
    ///
    /// # Errors
    /// It can't be read.
    pub fn has_magic(path: &Path) -> io::Result<bool> {
        has_magic(FORMAT, path)
    }

    /// Reads a file, or `None` if it is one of another kind.
    ///
    /// # Errors
    /// It can't be read, is damaged, or is of another version.
    pub fn read(path: &Path) -> Result<Option<Self>, RecordingFileError> {
        match Self::has_magic(path)? {
            true => Self::from_bytes(&read_bounded(path, MAX_FILE_BYTES)?),
            false => Ok(None),
        }
    }
}
