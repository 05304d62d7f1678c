//! Signatures, which tell the causes of failures apart.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Evidence;
use super::cause::is_sole;
use super::text::cut;

/// Starts the label of evidence for a further failure of the property. The symptom follows.
pub const ALSO: &str = "also ";
/// The symptom of all failures of a property in one run beyond those that are told apart.
pub const OTHERS: &str = "further failures";
/// Starts the symptom of a server's failed check of its data. In files of eecdd3a2, it is the whole symptom.
pub const DAMAGED_DATA: &str = "damaged data";
const MAX_TEMPLATE_BYTES: usize = 160;
/// At one site, these faults all interrupt the same step of a program.
const CRASHES: [&str; 4] = ["kill", "power-loss", "process-kill", "restart"];

/// What distinguishes a failure from others of the same property.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Signature")]
pub struct FailureSignature {
    /// The kind of anomaly, the location of a panic, or an error line without its variable parts. It is
    /// empty only in files of eecdd3a2.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub symptom: String,
    /// The kinds of faults that the failure is known to need.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub faults: BTreeSet<String>,
    /// The file or port at whose system call a search injected the deciding fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

impl FailureSignature {
    /// Whether it stands for any number of causes, so that no suppression may cover it.
    pub fn is_catch_all(&self) -> bool {
        self.symptom == OTHERS
    }

    /// Whether nothing is known besides the property.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether this cause explains `failure`, which lists all faults that preceded it. A fault that was not
    /// aimed at a site may have hit any.
    pub fn explains(&self, failure: &Self) -> bool {
        let sites = self.site.as_ref().zip(failure.site.as_ref());
        let is_crash = |kind: &String| CRASHES.contains(&kind.as_str());
        let any_crash_counts = sites.is_some() && failure.faults.iter().any(is_crash);
        (self.symptom == failure.symptom || self.symptom.is_empty() && is_sole(&failure.symptom))
            && sites.is_none_or(|(own, other)| own == other)
            && self
                .faults
                .iter()
                .all(|kind| failure.faults.contains(kind) || any_crash_counts && is_crash(kind))
    }
}

impl fmt::Display for FailureSignature {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = Vec::from_iter(self.faults.iter().map(String::as_str)).join(" and ");
        let parts = [
            (!self.symptom.is_empty()).then(|| format!("`{}`", self.symptom)),
            (!faults.is_empty()).then(|| format!("after {faults}")),
            self.site.as_ref().map(|site| format!("at {site}")),
        ];
        out.write_str(&Vec::from_iter(parts.into_iter().flatten()).join(" "))
    }
}

/// The further failures that `evidence` lists, each as its symptom and a summary.
pub fn other_symptoms(evidence: &[Evidence]) -> impl Iterator<Item = (&str, &str)> {
    evidence
        .iter()
        .filter_map(|it| Some((it.label.strip_prefix(ALSO)?, it.text.lines().next()?)))
}

/// The words of a line, without those that have digits, such as times, IDs and addresses.
pub fn template(line: &str) -> String {
    let words = line.split(|letter: char| !letter.is_alphanumeric());
    let fixed = words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric));
    Vec::from_iter(fixed).join(" ")
}

/// The [`template`] of a line, cut to a length that suits a symptom.
pub fn short_template(line: &str) -> String {
    let mut text = template(line);
    cut(&mut text, MAX_TEMPLATE_BYTES);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(faults: &[&str], site: Option<&str>) -> FailureSignature {
        FailureSignature {
            symptom: "lost".to_owned(),
            faults: faults.iter().map(|kind| (*kind).to_owned()).collect(),
            site: site.map(str::to_owned),
        }
    }

    #[test]
    fn a_cause_explains_only_failures_with_its_symptom_faults_and_site() {
        let cause = lost(&["power-loss"], Some("/data/wal"));
        assert_eq!(cause.to_string(), "`lost` after power-loss at /data/wal");
        for (failure, expected) in [
            (lost(&["power-loss", "loss"], None), true),
            (lost(&["process-kill"], Some("/data/wal")), true),
            (lost(&["process-kill"], None), false),
            (lost(&["call-error"], Some("/data/wal")), false),
            (lost(&["power-loss"], Some("/data/index")), false),
            (
                FailureSignature {
                    symptom: "G2".to_owned(),
                    ..cause.clone()
                },
                false,
            ),
        ] {
            assert_eq!(cause.explains(&failure), expected, "{failure}");
        }
    }
}
