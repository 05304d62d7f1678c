//! CPUID for the KVM engine: the exact engine's CPU model, minus the features that would expose the
//! host, checked against the host's capabilities.

use chaosrun_model::ModelRule;
use chaosrun_x86::CpuModel;
use kvm_bindings::{
    CpuId, KVM_CPUID_FLAG_SIGNIFCANT_INDEX, KVM_MAX_CPUID_ENTRIES, kvm_cpuid_entry2,
};
use kvm_ioctls::{Kvm, VcpuFd};

use super::host::KvmHostError;
use crate::model::MachineModel;

/// The CPUID leaves to install, each with its number of subleaves (0 if it is not indexed).
const LEAVES: [(u32, u32); 26] = [
    (0, 0),
    (1, 0),
    (2, 0),
    (3, 0),
    (4, 5),
    (5, 0),
    (6, 0),
    (7, 1),
    (8, 0),
    (9, 0),
    (0xa, 0),
    (0xb, 3),
    (0xd, 3),
    (0x14, 0),
    (0x15, 0),
    (0x16, 0),
    (0x4000_0000, 0),
    (0x8000_0000, 0),
    (0x8000_0001, 0),
    (0x8000_0002, 0),
    (0x8000_0003, 0),
    (0x8000_0004, 0),
    (0x8000_0005, 0),
    (0x8000_0006, 0),
    (0x8000_0007, 0),
    (0x8000_0008, 0),
];

/// Leaf 1, ECX: the TSC-deadline timer. Hidden, because the guest's TSC is the host's on this
/// engine.
const TSC_DEADLINE: u32 = 1 << 24;
/// Leaf 8000_0001, EDX: RDTSCP.
const RDTSCP: u32 = 1 << 27;
/// Leaf 7, EBX and ECX: ADX and SHA, which many hosts with AVX2 lack, and RDPID, which goes with RDTSCP.
const NOT_OF_ALL_HOSTS: [u32; 2] = [1 << 19 | 1 << 29, 1 << 22];

/// Bit positions in a CPUID register with their names.
type FeatureBits = &'static [(u32, &'static str)];

/// Features that every guest needs: leaf 1, EDX. The next table is for leaf 8000_0001, EDX.
const NEEDED: FeatureBits = &[
    (0, "FPU"),
    (6, "PAE"),
    (8, "CMPXCHG8B"),
    (15, "CMOV"),
    (24, "FXSR"),
    (25, "SSE"),
    (26, "SSE2"),
];
const NEEDED_EXTENDED: FeatureBits = &[(11, "SYSCALL"), (20, "NX"), (29, "long mode")];
/// Further features that the guest sees in leaf 1, ECX. A host may not report these and still
/// execute them, at least in user mode.
const ADVERTISED: FeatureBits = &[
    (0, "SSE3"),
    (9, "SSSE3"),
    (13, "CMPXCHG16B"),
    (19, "SSE4.1"),
    (20, "SSE4.2"),
    (23, "POPCNT"),
    (26, "XSAVE"),
];

/// One leaf as a guest on this engine reads it.
fn leaf(machine: MachineModel, model: &CpuModel, id: u32, function: u32, index: u32) -> [u32; 4] {
    let mut registers = model.cpuid(id, function, index, false);
    match function {
        1 => registers[2] &= !TSC_DEADLINE,
        7 => {
            registers[1] &= !NOT_OF_ALL_HOSTS[0];
            registers[2] &= !NOT_OF_ALL_HOSTS[1];
        }
        0xd if index == 1 && machine.has(ModelRule::HiddenXsaveVariants) => registers = [0; 4],
        0x8000_0001 => registers[3] &= !RDTSCP,
        _ => {}
    }
    registers
}

/// All leaves of the vCPU with APIC ID `id`.
fn table(machine: MachineModel, model: &CpuModel, id: u32) -> Vec<kvm_cpuid_entry2> {
    LEAVES
        .into_iter()
        .flat_map(|(function, subleaves)| {
            (0..subleaves.max(1)).map(move |index| (function, index, subleaves > 0))
        })
        .map(|(function, index, indexed)| {
            let [eax, ebx, ecx, edx] = leaf(machine, model, id, function, index);
            kvm_cpuid_entry2 {
                function,
                index,
                flags: if indexed {
                    KVM_CPUID_FLAG_SIGNIFCANT_INDEX
                } else {
                    0
                },
                eax,
                ebx,
                ecx,
                edx,
                ..Default::default()
            }
        })
        .collect()
}

/// Installs a vCPU's CPUID table.
pub(super) fn install(
    fd: &VcpuFd,
    machine: MachineModel,
    model: &CpuModel,
    id: u32,
) -> Result<(), KvmHostError> {
    let entries = table(machine, model, id);
    let list = CpuId::from_entries(&entries).expect("forty leaves fit in a list");
    fd.set_cpuid2(&list)
        .map_err(KvmHostError::call("set a vCPU's CPUID"))
}

/// The feature leaves from `KVM_GET_SUPPORTED_CPUID`.
struct SupportedCpuid {
    basic: kvm_cpuid_entry2,
    extended: kvm_cpuid_entry2,
}

impl SupportedCpuid {
    fn of(kvm: &Kvm) -> Result<Self, KvmHostError> {
        let supported = kvm
            .get_supported_cpuid(KVM_MAX_CPUID_ENTRIES)
            .map_err(KvmHostError::call("report its supported CPUID"))?;
        let find = |function| {
            let entries = supported.as_slice();
            let entry = entries.iter().find(|entry| entry.function == function);
            entry.copied().unwrap_or_default()
        };
        Ok(Self {
            basic: find(1),
            extended: find(0x8000_0001),
        })
    }
}

fn lacking(register: u32, bits: FeatureBits) -> impl Iterator<Item = &'static str> {
    bits.iter()
        .filter(move |(bit, _)| register >> bit & 1 == 0)
        .map(|(_, name)| *name)
}

/// Checks that the host has the features that every guest needs.
///
/// # Errors
/// If one is missing.
pub(super) fn check_host(kvm: &Kvm) -> Result<(), KvmHostError> {
    let SupportedCpuid { basic, extended } = SupportedCpuid::of(kvm)?;
    let missing: Vec<&str> = lacking(basic.edx, NEEDED)
        .chain(lacking(extended.edx, NEEDED_EXTENDED))
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(KvmHostError::Processor {
            missing: missing.join(", "),
        })
    }
}

/// The features that the guest's CPUID advertises but KVM does not report as supported.
///
/// # Errors
/// If `KVM_GET_SUPPORTED_CPUID` fails.
pub(super) fn unadvertised_features(kvm: &Kvm) -> Result<Vec<&'static str>, KvmHostError> {
    Ok(lacking(SupportedCpuid::of(kvm)?.basic.ecx, ADVERTISED).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_dependent_features_are_hidden() {
        let model = CpuModel::default();
        let entries = table(MachineModel::NEWEST, &model, 0);
        let find = |function| {
            *entries
                .iter()
                .find(|entry| entry.function == function)
                .unwrap()
        };
        let bit = |register: u32, bit: u32| register >> bit & 1;
        // TSC-deadline, RDRAND, hypervisor.
        assert_eq!([24, 30, 31].map(|n| bit(find(1).ecx, n)), [0, 0, 0]);
        // RDSEED, AVX-512F; RDTSCP.
        assert_eq!([18, 16].map(|n| bit(find(7).ebx, n)), [0, 0]);
        assert_eq!(bit(find(0x8000_0001).edx, 27), 0);
        assert_eq!(find(0x4000_0000).eax, 0);
        assert_eq!(find(0x15).ecx, model.crystal_hz);
    }

    #[test]
    fn avx2_is_advertised_only_on_request() {
        let leaves = |avx2| {
            let model = CpuModel {
                avx2,
                ..CpuModel::default()
            };
            let entries = table(MachineModel::NEWEST, &model, 0);
            let find = |function, index| {
                let is_it =
                    |entry: &&kvm_cpuid_entry2| entry.function == function && entry.index == index;
                *entries.iter().find(is_it).unwrap()
            };
            let states = find(0xd, 0);
            let upper = find(0xd, 2);
            (
                find(1, 0).ecx >> 28 & 1,
                find(7, 0).ebx >> 5 & 1,
                (states.eax, states.ecx),
                (upper.eax, upper.ebx),
            )
        };
        assert_eq!(leaves(false), (0, 0, (3, 576), (0, 0)));
        assert_eq!(leaves(true), (1, 1, (7, 832), (256, 576)));
    }

    #[test]
    fn features_that_some_hosts_lack_are_hidden() {
        let extras = |[_, ebx, ecx, _]: [u32; 4]| [ebx >> 19, ebx >> 29, ecx >> 22].map(|n| n & 1);
        let model = CpuModel::v3();
        assert_eq!(extras(model.cpuid(0, 7, 0, false)), [1; 3]);
        assert_eq!(extras(leaf(MachineModel::NEWEST, &model, 0, 7, 0)), [0; 3]);
        // XSAVEOPT, XSAVEC and XGETBV with ECX = 1.
        assert_ne!(model.cpuid(0, 0xd, 1, false)[0], 0);
        assert_eq!(leaf(MachineModel::NEWEST, &model, 0, 0xd, 1)[0], 0);
        assert_eq!(
            leaf(MachineModel::V2, &model, 0, 0xd, 1),
            model.cpuid(0, 0xd, 1, false)
        );
    }

    #[test]
    fn each_processor_has_its_own_apic_id() {
        let model = CpuModel {
            cpus: 4,
            ..CpuModel::default()
        };
        for id in 0..4 {
            let entries = table(MachineModel::NEWEST, &model, id);
            let topology: Vec<u32> = entries
                .iter()
                .filter(|entry| entry.function == 0xb)
                .map(|entry| entry.edx)
                .collect();
            assert_eq!(topology, [id; 3]);
            assert_eq!(entries[1].ebx >> 24, id);
        }
    }
}
