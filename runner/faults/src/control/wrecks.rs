//! Nodes whose file system a fault has damaged. No service can recover there until an operator runs `fsck`,
//! so such a timeline leaves the checks of recovery to the others.

use std::sync::LazyLock;

use regex::Regex;

use crate::control::NodeControl;
use chaosrun_language::plan::ModelRule;
use chaosrun_outcome::outcome::cause::FailureCause;
use chaosrun_outcome::outcome::{PropertyKind, Verdict};

use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::property::PropertyCheck;
use chaosrun_language::plan::workload::RecoveryGoal;

/// What the kernel and init print about a damaged file system.
static DAMAGE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"EXT4-fs error|BTRFS (?:error|crit)|XFS .*(?:orrupt|CRC)|disk could not be mounted";
    Regex::new(pattern).expect("the pattern is valid")
});

impl NodeControl<'_> {
    /// Looks for a damaged file system in a console line.
    pub fn watch_for_wreck(&mut self, node: usize, line: &str) {
        let is_watched = self.plan.has(ModelRule::RecoveryChecks);
        let status = self.nodes.get_mut(node);
        status.is_wrecked |= is_watched && status.has_damaged_disk && DAMAGE.is_match(line);
    }

    /// Whether the `wrecked` nodes are a minority of a workload's servers, which the others must outlast.
    fn is_minority(&self, wrecked: &[&str], workload: &str) -> bool {
        let Some(spec) = self.plan.workload(workload) else {
            return false;
        };
        let is_server = |node: &&str| spec.servers.iter().any(|server| server.node == *node);
        wrecked.iter().all(is_server) && 2 * wrecked.len() < spec.servers.len()
    }

    /// Marks the results that a wrecked node explains as not reached in this run. Wrong data still fails.
    /// Returns those nodes, if they explain any.
    pub fn defer_recovery(&self, results: &mut [CheckResult]) -> Vec<&str> {
        let wrecked = self.nodes.all().filter(|(_, status)| status.is_wrecked);
        let wrecked = Vec::from_iter(wrecked.map(|(node, _)| &*self.plan.nodes[node].name));
        if wrecked.is_empty() {
            return wrecked;
        }
        let mut explains_any = false;
        for result in results
            .iter_mut()
            .filter(|result| result.verdict != Verdict::Pass)
        {
            let property = self
                .plan
                .properties
                .iter()
                .find(|property| property.name == result.name);
            let is_explained = match property.map(|property| &property.check) {
                Some(PropertyCheck::Recovery {
                    workload,
                    goal: RecoveryGoal::WritesResume,
                }) => {
                    // Only one server's writes may be missing.
                    let stalls_all = matches!(result.cause, Some(FailureCause::Sole(_)) | None);
                    !(stalls_all && self.is_minority(&wrecked, workload))
                }
                Some(PropertyCheck::Recovery { .. } | PropertyCheck::ServicesRecover) => true,
                // It lacks its final reads.
                _ => {
                    result.verdict == Verdict::Inconclusive
                        && matches!(
                            result.kind,
                            PropertyKind::History
                                | PropertyKind::Linearizable
                                | PropertyKind::AppendList
                        )
                }
            };
            if is_explained {
                explains_any = true;
                let nodes = wrecked.join(", ");
                result.reason = format!(
                    "a fault damaged a file system on {nodes}: {}",
                    result.reason
                );
                result.verdict = Verdict::Inconclusive;
                result.failure = None;
                result.unreached = true;
                *result = result
                    .clone()
                    .excusing("timelines with a damaged file system", 1);
            }
        }
        if explains_any { wrecked } else { Vec::new() }
    }
}
