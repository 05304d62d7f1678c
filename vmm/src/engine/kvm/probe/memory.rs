//! Probe of KVM's dirty page log.

use super::vm::{ProbeOutcome, ProbeVm, guest};
use super::{answer, good, limited};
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

const WRITTEN: [u64; 3] = [0x100, 0x103, 0x104];

/// Checks that the log has the written pages.
pub(super) fn dirty() -> ProbeResult {
    pages().map_or_else(ProbeResult::from, |pages| judge(&pages))
}

fn judge(pages: &[u64]) -> ProbeResult {
    let measured = format!("pages 100, 103 and 104 were written, the log has {pages:x?}");
    if pages == WRITTEN {
        good(
            "exactly the pages that were written",
            "state hashes and snapshots only process changed pages",
        )
    } else if WRITTEN.iter().all(|page| pages.contains(page)) {
        limited(
            measured,
            "state hashes and snapshots also process unchanged pages",
        )
    } else {
        answer(
            ProbeGrade::Bad,
            measured,
            "state hashes and snapshots would be wrong",
            &[BlockedFeature::Everything],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_page_rules_the_host_out() {
        assert_eq!(judge(&[0x100, 0x103, 0x104, 0x200]).blocks, []);
        assert_eq!(
            judge(&[0x100, 0x103, 0x200]).blocks,
            [BlockedFeature::Everything]
        );
    }
}
