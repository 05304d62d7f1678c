//! Machine models: numbered versions of the simulator's behavior, like QEMU's versioned machine
//! types. A model covers what affects a run but is not specified by its compiled scenario.
//!
//! A released model never changes, so its recordings keep replaying. Every difference between
//! models in this crate and in the CPU is a method of [`MachineModel`]; other code calls those
//! instead of comparing model numbers.

use std::fmt;

use chaosrun_x86::CpuModel;
use serde::{Deserialize, Serialize};

/// A version of the simulated hardware, like one of QEMU's versioned machine types.
///
/// The default is model 1, which is what files without a model number mean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
#[non_exhaustive]
pub enum MachineModel {
    /// The behavior of release 678e370.
    #[default]
    V1,
    /// The behavior of release e4ee711a.
    V2,
    /// The model of new runs. docs/COMPATIBILITY.md lists the differences between models.
    V3,
}

/// A model number that this build does not implement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "machine model {0} is unknown; this chaosrun implements models 1 to {newest}",
    newest = MachineModel::NEWEST
)]
pub struct UnknownModel(pub u32);

impl MachineModel {
    /// All models, oldest first. `.ci/release` extends this list.
    const ALL: &[Self] = &[Self::V1, Self::V2, Self::V3];

    /// The model of new runs.
    pub const NEWEST: Self = Self::ALL[Self::ALL.len() - 1];

    /// The number by which files and scenarios name the model.
    pub const fn number(self) -> u32 {
        self as u32 + 1
    }

    /// Whether the model has been released. An unreleased one may differ between two builds.
    pub const fn is_released(self) -> bool {
        self.number() < Self::NEWEST.number()
    }

    /// The CPU of this model: x86-64-v3 with `avx2`, otherwise x86-64-v2.
    pub fn cpu(self, avx2: bool) -> CpuModel {
        match avx2 {
            false => CpuModel::default(),
            true => CpuModel::v3(),
        }
    }

    /// Mixed into every link of the state hash chain, so that a run under the wrong model diverges at
    /// its first hash instead of wherever the models happen to differ.
    pub(crate) const fn hash_salt(self) -> u128 {
        match self {
            Self::V1 => 0,
            _ => self.number() as u128,
        }
    }

    /// Whether virtio-blk advertises `size_max`, which keeps requests within the disk's size limit
    /// per operation.
    pub(crate) const fn limits_block_segments(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether overlapping `disk-slow` faults all apply, rather than only the oldest.
    pub(crate) const fn adds_up_disk_delays(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether `interleave "races"` stalls a vCPU that runs alone.
    pub(crate) const fn stalls_vcpus(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether guest kernels reseed their random number generator when a run's seed replaces the boot seed.
    pub const fn reseeds_guest_kernels(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether CRLF line ends and byte order marks are removed from the user's scripts when they
    /// are copied into a guest.
    pub const fn normalizes_scripts(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether `chaosrun-guest` is a program of its own, rather than a link to init.
    pub const fn has_separate_guest_tool(self) -> bool {
        !matches!(self, Self::V1)
    }

    /// Whether the tracer knows `openat2`, `execveat`, `copy_file_range`, `splice`, `link`, `rmdir`, the
    /// flags of `pwritev2`, and the file of an `msync`.
    pub(crate) const fn traces_all_calls(self) -> bool {
        !matches!(self, Self::V1 | Self::V2)
    }

    /// Whether call sites ignore the random parts of file names, and not only words with digits.
    pub(crate) const fn identifies_files_by_role(self) -> bool {
        !matches!(self, Self::V1 | Self::V2)
    }

    /// Whether there is an [HPET counter](crate::devices::hpet), and the ACPI registers that Linux needs to
    /// use it. The ACPI tables declare them only on KVM.
    pub const fn has_hpet(self) -> bool {
        !matches!(self, Self::V1 | Self::V2)
    }

    /// Whether the KVM engine hides XSAVEC, which some hosts lack, and XSAVEOPT, whose writes depend on when
    /// the host last interrupted the guest.
    pub(crate) const fn hides_xsave_variants(self) -> bool {
        !matches!(self, Self::V1 | Self::V2)
    }

    pub(crate) fn is_implied(&self) -> bool {
        *self == Self::V1
    }
}

impl TryFrom<u32> for MachineModel {
    type Error = UnknownModel;

    fn try_from(number: u32) -> Result<Self, UnknownModel> {
        let known = Self::ALL.iter().find(|model| model.number() == number);
        known.copied().ok_or(UnknownModel(number))
    }
}

impl From<MachineModel> for u32 {
    fn from(model: MachineModel) -> Self {
        model.number()
    }
}

impl fmt::Display for MachineModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_are_numbered_without_gaps_and_only_the_newest_is_unreleased() {
        let newest = MachineModel::NEWEST.number();
        for number in 1..=newest {
            let model = MachineModel::try_from(number).unwrap();
            assert_eq!(model.number(), number);
            assert_eq!(model.is_released(), number < newest, "{model}");
        }
        for number in [0, newest + 1] {
            assert_eq!(MachineModel::try_from(number), Err(UnknownModel(number)));
        }
    }
}
