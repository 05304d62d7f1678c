//! Probe of MSRs that hold linear addresses. WRMSR of a non-canonical address must raise #GP(0)
//! (Intel SDM vol. 2, WRMSR), but some nested hosts accept it.

use super::vm::{DATA, ProbeOutcome, ProbeVm, guest};
use super::{good, limited};
use crate::engine::kvm::exit::KvmExit;
use crate::engine::probe::ProbeResult;

guest!(
    write_address,
    "mov ecx, [0xa000]",
    "xor eax, eax",
    "mov edx, 0x8000",
    "wrmsr",
    "out 0x10, al"
);

/// The MSRs to test, with their names.
const REGISTERS: [(&str, u32); 7] = [
    ("SYSENTER_ESP", 0x175),
    ("SYSENTER_EIP", 0x176),
    ("LSTAR", 0xc000_0082),
    ("CSTAR", 0xc000_0083),
    ("FS_BASE", 0xc000_0100),
    ("GS_BASE", 0xc000_0101),
    ("KERNEL_GS_BASE", 0xc000_0102),
];

/// Checks whether non-canonical addresses are rejected.
pub(super) fn canonical() -> ProbeResult {
    let mut passing = Vec::new();
    for (name, number) in REGISTERS {
        let outcome = ProbeVm::new(write_address()).map(|mut probe_vm| {
            probe_vm.ram.write(DATA, &number.to_le_bytes());
            probe_vm.run()
        });
        match outcome {
            Err(error) => return error.into(),
            // A write that KVM rejects exits first, so that the engine can raise the #GP.
            Ok(ProbeOutcome::Trapped(13) | ProbeOutcome::Left(KvmExit::MsrWrite { .. })) => {}
            Ok(ProbeOutcome::Done) => passing.push(name.to_owned()),
            Ok(outcome) => passing.push(format!("{name} ({outcome})")),
        }
    }
    if passing.is_empty() {
        return good(
            "a non-canonical address raises #GP",
            "invalid addresses fault as on hardware",
        );
    }
    limited(
        format!(
            "a non-canonical address is accepted by {}",
            passing.join(", ")
        ),
        "a guest that writes an invalid address there faults later, or never",
    )
}
