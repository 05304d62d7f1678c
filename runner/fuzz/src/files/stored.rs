//! Recordings and snapshot files.

use std::path::Path;
use std::sync::{LazyLock, Mutex};

use chaosrun::recording::{
    self, MachineEventLog, MachineSnapshot, MachineSpec, Recording, RecordingFileError,
    ReproductionResult, RunInputs, SnapshotFile,
};
use chaosrun_language::plan::PlanOrigins;
use chaosrun_simulator::executor::{ClusterSpec, RunRange};
use chaosrun_simulator::run::fuzz::{join_stored_run, split_stored_run};
use chaosrun_simulator::run::{RunOutcome, SnapshotRequest};
use chaosrun_vmm::engine::{EngineKind, EngineOptions};
use chaosrun_vmm::envelope::EnvelopeFormat;
use chaosrun_vmm::machine::{Interleaving, Machine};
use chaosrun_vmm::model::MachineModel;
use tempfile::NamedTempFile;

use super::FuzzResult;
use super::cluster::{kernel, report, run, sample_cluster};
use super::document::{SampleDocument, parts};

/// A file without its checksum and the compression of its header.
struct OpenedFile {
    format: EnvelopeFormat,
    header: String,
    rest: Vec<u8>,
}

impl OpenedFile {
    fn written_by(write: impl FnOnce(&Path) -> Result<(), RecordingFileError>) -> FuzzResult<Self> {
        let file = NamedTempFile::new()?;
        write(file.path())?;
        let bytes = std::fs::read(file.path())?;
        let format = EnvelopeFormat {
            magic: bytes[..8].try_into()?,
            version: u32::from_le_bytes(bytes[8..12].try_into()?),
        };
        let (length, content) = format.decode(&bytes)?.split_at(8);
        let (header, rest) = content.split_at(u64::from_le_bytes(length.try_into()?) as usize);
        Ok(Self {
            format,
            header: String::from_utf8(zstd::decode_all(header)?)?,
            rest: rest.to_vec(),
        })
    }

    /// Writes a file of the same format with other content.
    fn rewrite(&self, header: &str, rest: &[u8]) -> FuzzResult<NamedTempFile> {
        let (file, header) = (
            NamedTempFile::new()?,
            zstd::bulk::compress(header.as_bytes(), 1)?,
        );
        let length = (header.len() as u64).to_le_bytes();
        std::fs::write(
            file.path(),
            self.format.encode(&[&length, &header[..], rest].concat()),
        )?;
        Ok(file)
    }
}

fn inputs(origins: &PlanOrigins) -> RunInputs<'_> {
    let ClusterSpec {
        plan, images, tape, ..
    } = sample_cluster();
    RunInputs {
        file: "fuzz.kdl",
        plan,
        origins,
        images,
        tape,
    }
}

fn record() -> FuzzResult<OpenedFile> {
    let (outcome, _) = run(sample_cluster(), RunRange::Whole)?;
    let mut recording = Recording::new(inputs(&PlanOrigins::default()), &outcome);
    recording.pack(sample_cluster().images)?;
    OpenedFile::written_by(|path| recording::write(path, &recording))
}

fn snapshot_run() -> FuzzResult<OpenedFile> {
    let request = SnapshotRequest {
        at_ns: 4_500_000,
        kept: Mutex::default(),
    };
    let (outcome, _) = run(sample_cluster(), RunRange::To(&request))?;
    let stored = request.kept.into_inner()?.ok_or("the run ended early")?;
    let snapshot = SnapshotFile::new(inputs(&PlanOrigins::default()), "hash", &outcome, &stored)?;
    OpenedFile::written_by(|path| snapshot.write(path))
}

fn snapshot_machine() -> FuzzResult<OpenedFile> {
    let spec = MachineSpec {
        kernel: "hash".to_owned(),
        initrd: None,
        cmdline: String::new(),
        memory: 4 << 20,
        vcpus: 2,
        avx2: false,
        engine: EngineKind::Exact,
        interleaving: Interleaving::Random { min: 10, max: 100 },
        seed: 1,
    };
    let mut machine =
        Machine::new(&spec.config(MachineModel::V1, EngineOptions::default(), &kernel(), None))?;
    let snapshot = MachineSnapshot::new(spec, &mut machine, &MachineEventLog::new(true))?;
    OpenedFile::written_by(|path| snapshot.write(path))
}

static RECORDING: LazyLock<OpenedFile> = LazyLock::new(|| record().expect("record a run"));
static RUN: LazyLock<OpenedFile> = LazyLock::new(|| snapshot_run().expect("save a run"));
static MACHINE: LazyLock<OpenedFile> =
    LazyLock::new(|| snapshot_machine().expect("save a machine"));
static STORED_RUN: LazyLock<(String, Vec<u8>)> =
    LazyLock::new(|| split_stored_run(&RUN.rest).expect("read a stored run"));

pub static RECORDINGS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    vec![SampleDocument::new(
        RECORDING.header.clone(),
        RECORDING.rest.clone(),
        replay,
    )]
});

pub static SNAPSHOTS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    vec![
        SampleDocument::new(
            format!("[{},{}]", RUN.header, STORED_RUN.0),
            Vec::new(),
            resume_run,
        ),
        SampleDocument::new(MACHINE.header.clone(), Vec::new(), resume_machine),
    ]
});

fn run_recorded(recording: &Recording, range: RunRange<'_>) -> FuzzResult<RunOutcome> {
    let images = recording.unpack()?;
    let spec = ClusterSpec {
        plan: &recording.plan,
        tape: &recording.tape,
        images: images.as_deref().unwrap_or(sample_cluster().images),
        ..sample_cluster()
    };
    let (outcome, _) = run(spec, range)?;
    report(spec.plan, &outcome);
    Ok(outcome)
}

fn replay(header: &str, payload: &[u8]) -> FuzzResult {
    let recording = recording::read(RECORDING.rewrite(header, payload)?.path())?;
    match recording.compare(&run_recorded(&recording, RunRange::Whole)?.chain) {
        ReproductionResult::Same => Ok(()),
        ReproductionResult::Differs { .. } => Err("the replay differs".into()),
    }
}

fn resume_run(json: &str, _: &[u8]) -> FuzzResult {
    let [header, log] = parts(json)?;
    let snapshot = SnapshotFile::read(
        RUN.rewrite(header, &join_stored_run(log, &STORED_RUN.1)?)?
            .path(),
    )?;
    run_recorded(&snapshot.recording, RunRange::From(&snapshot.kept)).map(drop)
}

fn resume_machine(header: &str, _: &[u8]) -> FuzzResult {
    let snapshot = MachineSnapshot::read(MACHINE.rewrite(header, &MACHINE.rest)?.path())?
        .ok_or("another format")?;
    let _ = snapshot.hardware.title();
    // Such a size is valid, and `chaosrun boot` compares it with the host's memory.
    if (64 << 20..=chaosrun_vmm::ram::RAM_MAX).contains(&snapshot.hardware.memory) {
        return Err("too large for a fuzzer".into());
    }
    snapshot.resume(EngineOptions::default())?;
    Ok(())
}
