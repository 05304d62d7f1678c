//! Probe of KVM's dirty page log.

use super::vm::{ProbeOutcome, ProbeVm, guest};
use super::{answer, good};
use crate::engine::kvm::host::KvmHostError;
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

guest!(
    writes,
    "mov [0x100000], rax",
    "mov [0x103ffc], rax",
    "mov rbx, [0x200000]",
    "out 0x10, al"
);

/// The pages at or above 1 MiB that the dirty log reports.
fn pages() -> Result<Vec<u64>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(writes())?;
    probe_vm.ram.take_written();
    if probe_vm.run() != ProbeOutcome::Done {
        return Ok(Vec::new());
    }
    probe_vm
        .slots
        .collect_dirty(&probe_vm.vm, &mut probe_vm.ram)?;
    let pages = probe_vm.ram.take_written().into_iter().map(u64::from);
    Ok(pages.filter(|page| *page >= 0x100).collect())
}

/// Checks that the log has exactly the written pages.
pub(super) fn dirty() -> ProbeResult {
    match pages() {
        Err(error) => error.into(),
        Ok(pages) if pages == [0x100, 0x103, 0x104] => good(
            "exactly the pages that were written",
            "state hashes and snapshots only process changed pages",
        ),
        Ok(pages) => answer(
            ProbeGrade::Bad,
            format!("pages 100, 103 and 104 were written, the log has {pages:x?}"),
            "state hashes and snapshots would be wrong",
            &[BlockedFeature::Everything],
        ),
    }
}
