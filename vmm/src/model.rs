//! Machine models: numbered versions of the simulator's behavior, like QEMU's versioned machine
//! types. A model covers what affects a run but is not specified by its compiled scenario.
//!
//! A released model never changes, so its recordings keep replaying. The crate `chaosrun-model` lists the
//! differences between models.

use std::fmt;

use chaosrun_model::{LAST_RELEASED_MODEL, ModelRule, NEWEST_MODEL};
use chaosrun_x86::CpuModel;
use serde::{Deserialize, Serialize};

/// A version of the simulated hardware, like one of QEMU's versioned machine types.
///
/// The default is model 1, which is what files without a model number mean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub enum MachineModel {
    /// The behavior of release 678e370.
    #[default]
    V1,
    /// The behavior of release e4ee711a.
    V2,
    /// The behavior of release eecdd3a2.
    V3,
    /// The behavior of release 355ac5a7.
    V4,
    /// The model of new runs.
    V5,
}

/// A model number that this build does not implement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "machine model {0} is unknown; this chaosrun implements models 1 to {newest}",
    newest = MachineModel::NEWEST
)]
pub struct UnknownModel(pub u32);

impl MachineModel {
    /// All models, oldest first. `.ci/release --open-model` extends this list.
    const ALL: [Self; NEWEST_MODEL as usize] = [Self::V1, Self::V2, Self::V3, Self::V4, Self::V5];

    /// The model of new runs.
    pub const NEWEST: Self = Self::ALL[Self::ALL.len() - 1];

    /// The number by which files and scenarios name the model.
    pub const fn number(self) -> u32 {
        self as u32 + 1
    }

    /// Whether the model has been released. An unreleased one may differ between two builds.
    pub const fn is_released(self) -> bool {
        self.number() <= LAST_RELEASED_MODEL
    }

    /// Whether the model has a rule.
    #[inline]
    pub const fn has(self, rule: ModelRule) -> bool {
        rule.applies_to(self.number())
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
        match self.has(ModelRule::NumberedStateHash) {
            true => self.number() as u128,
            false => 0,
        }
    }

    pub(crate) fn is_implied(&self) -> bool {
        *self == Self::default()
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
    fn models_are_numbered_without_gaps() {
        let newest = MachineModel::NEWEST.number();
        for number in 1..=newest {
            let model = MachineModel::try_from(number).unwrap();
            assert_eq!(model.number(), number);
            assert!(model.is_released() || number == newest, "{model}");
        }
        for number in [0, newest + 1] {
            assert_eq!(MachineModel::try_from(number), Err(UnknownModel(number)));
        }
    }
}
