//! The command line that repeats a run from its scenario.

use std::path::Path;

use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::text;

/// The command line that runs one seed of a plan, without the file's other seeds and variants.
pub(crate) fn seed_command(file: &Path, plan: &Plan, seed: u64, options: &[&str]) -> String {
    let file = text::path_argument(file);
    let seed = seed.to_string();
    let filterset = format!("scenario(={}[{}])", plan.name, plan.variant);
    let filter: &[&str] = match plan.variant.is_empty() {
        true => &[],
        false => &["-E", &filterset],
    };
    text::shell_line(&[&["chaosrun", &file, "--seed", &seed], filter, options].concat())
}
