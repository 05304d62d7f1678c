//! What a project says about the parts that its services play in a test: clients, jobs, and services that
//! faults must spare.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_model::ModelRule;

use crate::context::ComposeContext;
use crate::yaml::Yaml;
use crate::{ComposeSpan, Declaration};

/// The label with which projects for Antithesis spare a container.
const LABEL: &str = "com.antithesis.exclude_from_faults";
/// Its words, with the faults that they stand for.
const LABEL_WORDS: [(&str, &[&str]); 7] = [
    ("network", &["network"]),
    ("kill", &["kill", "power-loss", "process-kill"]),
    ("pause", &["pause", "process-pause"]),
    ("stop", &["restart", "process-restart"]),
    ("throttle", &["throttle"]),
    ("clock", &["clock"]),
    ("disk", &["disk"]),
];

#[derive(Default)]
pub(crate) struct ServiceRoles {
    pub clients: BTreeSet<String>,
    pub jobs: BTreeSet<String>,
    /// For each service, the faults that spare it.
    spared: BTreeMap<String, Vec<(String, ComposeSpan)>>,
}

/// The words of a list, or of a string with commas.
fn words(cx: &mut ComposeContext, key: &str, node: &Yaml) -> Vec<(String, ComposeSpan)> {
    let items = match node.items() {
        [] if node.text().is_some() || node.map().is_some() => std::slice::from_ref(node),
        items => items,
    };
    let mut words = Vec::new();
    for item in items {
        let Some(text) = item.text() else {
            cx.invalid(item.span, key, "a name, or a list of names");
            continue;
        };
        let parts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        words.extend(parts.map(|word| (word.to_owned(), item.span)));
    }
    words
}

impl ServiceRoles {
    /// Adds the value of `clients`, `jobs` or `spare`.
    pub fn add(&mut self, cx: &mut ComposeContext, services: &Yaml, key: &str, node: &Yaml) {
        let has_faults = key == "spare" && node.map().is_some();
        let named = match has_faults {
            true => Vec::from_iter(
                node.entries()
                    .map(|(name, it)| (name.to_owned(), it.key_span)),
            ),
            false => words(cx, key, node),
        };
        for (name, span) in named {
            if services.entry(&name).is_none() {
                cx.undefined(span, "service", &name, services.keys());
            }
            let all =
                |faults: &[&str]| Vec::from_iter(faults.iter().map(|it| ((*it).to_owned(), span)));
            let faults = match key {
                "jobs" => {
                    self.jobs.insert(name);
                    continue;
                }
                // A client that is killed forgets what it was to check.
                "clients" => {
                    self.clients.insert(name.clone());
                    all(&["node", "process"])
                }
                _ if node[name.as_str()].is_null() => all(&["all"]),
                _ => words(cx, key, &node[name.as_str()]),
            };
            self.spared.entry(name).or_default().extend(faults);
        }
    }

    /// Adds what the labels of the active services say.
    pub fn add_labels(&mut self, cx: &mut ComposeContext, services: &Yaml) {
        for (name, service) in services.entries() {
            let label = &service["labels"][LABEL];
            if !cx.has(ModelRule::OpenPolicies) && !label.is_null() {
                let help = "it needs a newer machine model";
                cx.warn(
                    label.key_span,
                    &format!("`{LABEL}` is ignored"),
                    "has no effect",
                    help,
                );
                continue;
            }
            for (word, span) in words(cx, LABEL, label) {
                let Some((_, faults)) = LABEL_WORDS.iter().find(|(known, _)| *known == word) else {
                    let known = LABEL_WORDS.map(|(word, _)| word).join("`, `");
                    cx.invalid(span, LABEL, &format!("some of `{known}`, with commas"));
                    continue;
                };
                self.spare(name, faults, span);
            }
        }
    }

    pub fn spare(&mut self, service: &str, faults: &[&str], span: ComposeSpan) {
        let own = self.spared.entry(service.to_owned()).or_default();
        own.extend(faults.iter().map(|it| ((*it).to_owned(), span)));
    }

    /// The `spared-from` keys of the node of these services.
    pub fn declare_spared(&self, members: &[&str]) -> Vec<Declaration> {
        let faults = members
            .iter()
            .filter_map(|it| self.spared.get(*it))
            .flatten();
        faults
            .map(|(word, span)| Declaration::text("spared-from", *span, word))
            .collect()
    }
}
