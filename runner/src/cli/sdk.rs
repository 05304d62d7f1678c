//! `chaosrun sdk LANGUAGE`: prints a single-file SDK.

use super::{Exit, Failure, print};

/// Print the single-file SDK for Python or C.
///
/// It has assertions, histories and random numbers, and does nothing outside chaosrun.
///
/// For Python: `chaosrun sdk python > chaosrun.py`
#[derive(Debug, clap::Args)]
pub(super) struct SdkArgs {
    /// The language of the SDK.
    #[arg(value_enum)]
    language: SdkLanguage,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum SdkLanguage {
    /// The module chaosrun.py.
    Python,
    /// The header-only library chaosrun_lite.h, for C and C++.
    C,
}

impl SdkArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        print(match self.language {
            SdkLanguage::Python => include_str!("../../../sdk/helpers/chaosrun.py"),
            SdkLanguage::C => include_str!("../../../sdk/helpers/chaosrun_lite.h"),
        });
        Ok(Exit::Passed)
    }
}
