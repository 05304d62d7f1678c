//! Reading, printing, summarizing and comparing determinism logs.

use chaosrun_vmm::dlog::{
    self, BusTransfer, DlogError, DlogEvent, DlogIgnore, DlogReader, DlogStats, DlogWriter,
};
use chaosrun_vmm::time::VirtTime;
use chaosrun_x86::{Cpu, CpuModel};

use crate::FuzzTarget;

/// An input is a log file.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "dlog",
    run: |input| drop(run(input).map_err(|error| error.to_string())),
    seeds: || vec![seed().expect("write to memory")],
    // No event is then large enough for the writer to split it.
    max_len: 1024,
    test_runs: 20_000,
};

/// Copies all records but the last, and checks that a comparison finds that one. Returns their number.
fn run(input: &[u8]) -> Result<u64, DlogError> {
    let reader = DlogReader::new(input)?;
    let mut copy = DlogWriter::new(Vec::new(), reader.title())?;
    let mut records: Vec<_> = reader.map_while(Result::ok).collect();
    let last = records.pop();
    for record in records {
        drop(record.to_string());
        copy.write(record.time, record.retired, &record.event)?;
    }
    let copy = copy.finish()?;
    let divergence = dlog::diff(
        DlogReader::new(input)?,
        DlogReader::new(&copy[..])?,
        DlogIgnore::default(),
    )?;
    drop(divergence.as_ref().map(ToString::to_string));
    assert_eq!(divergence.and_then(|divergence| divergence.left), last);
    let stats = DlogStats::of(DlogReader::new(input)?)?;
    drop(stats.to_string());
    Ok(stats.records)
}

fn seed() -> Result<Vec<u8>, DlogError> {
    let transfer = BusTransfer {
        vcpu: 0,
        write: true,
        address: 0x3f8,
        size: 1,
        value: 33,
    };
    let state = Box::new(Cpu::new(0, CpuModel::default()).state());
    let events = [
        DlogEvent::Interrupt {
            vcpu: 0,
            vector: 32,
        },
        DlogEvent::Port(transfer),
        DlogEvent::Slice {
            vcpu: 1,
            budget: u64::MAX,
        },
        DlogEvent::Console(b"text".to_vec()),
        DlogEvent::Pages(vec![(1, u128::MAX)]),
        DlogEvent::Registers { vcpu: 0, state },
        DlogEvent::End {
            why: "off".to_owned(),
        },
    ];
    let mut log = DlogWriter::new(Vec::new(), "title")?;
    for (index, event) in (0..).zip(&events) {
        log.write(VirtTime(1000 * index), index, event)?;
    }
    log.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_is_read_to_its_end() {
        assert_eq!(run(&seed().unwrap()).unwrap(), 7);
    }
}
