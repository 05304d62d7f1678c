//! `chaosrun sdk LANGUAGE`: prints a single-file SDK, or the template of a key-value adapter.

use super::{Exit, Failure, print};

/// Print the single-file SDK for Python or C, or an adapter for `crash-test`.
///
/// The SDK has assertions, histories and random numbers, and does nothing outside chaosrun.
///
/// For Python: `chaosrun sdk python > chaosrun.py`
#[derive(Debug, clap::Args)]
pub(super) struct SdkArgs {
    /// The language of the SDK.
    #[arg(value_enum, requires_ifs = [("rust", "adapter"), ("go", "adapter")])]
    language: SdkLanguage,
    /// Print a working key-value adapter to start from.
    #[arg(long)]
    adapter: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum SdkLanguage {
    /// The module chaosrun.py.
    Python,
    /// The header-only library chaosrun_lite.h, for C and C++.
    C,
    /// Only with `--adapter`; the SDK is the crate chaosrun-sdk.
    Rust,
    /// Only with `--adapter`.
    Go,
}

impl SdkArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        print(match (self.language, self.adapter) {
            (SdkLanguage::Python, false) => include_str!("../../../sdk/helpers/chaosrun.py"),
            (SdkLanguage::C, false) => include_str!("../../../sdk/helpers/chaosrun_lite.h"),
            (SdkLanguage::Python, true) => include_str!("../../../sdk/adapters/adapter.py"),
            (SdkLanguage::C, true) => include_str!("../../../sdk/adapters/adapter.c"),
            (SdkLanguage::Rust, _) => include_str!("../../../sdk/adapters/adapter.rs"),
            (SdkLanguage::Go, _) => include_str!("../../../sdk/adapters/adapter.go"),
        });
        Ok(Exit::Passed)
    }
}
