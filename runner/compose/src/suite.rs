//! The `load` and `check` commands of `x-chaosrun`, and the services that exist only to run such commands.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_model::ModelRule;

use crate::context::{ComposeContext, clip, suggest};
use crate::extension::EXTENSION;
use crate::outside::{self, OutsideHosts};
use crate::roles::ServiceRoles;
use crate::yaml::Yaml;
use crate::{Declaration, scalars};

const KEYS: [&str; 7] = [
    "load",
    "check",
    "spare",
    "clients",
    "jobs",
    "outside",
    "tolerates",
];
/// Words in the name of a service that runs tests.
const TEST_WORDS: &[&str] = &[
    "test", "tests", "tester", "e2e", "sut", "check", "checks", "load", "loadtest",
];

#[derive(Default)]
pub(crate) struct TestSuite {
    /// The service and text of each command, including those of the scenario around the project.
    commands: Vec<(String, String)>,
    pub declarations: Vec<Declaration>,
    pub roles: ServiceRoles,
    pub outside: OutsideHosts,
    /// The services that do not start with the stack.
    pub unstarted: BTreeSet<String>,
}

/// The `tolerates` block. The scenario language checks its keys and values.
fn promises(cx: &mut ComposeContext, node: &Yaml) -> Option<Declaration> {
    if node.map().is_none() {
        cx.invalid(
            node.span,
            "tolerates",
            "a mapping, such as `{ downtime: 1m }`",
        );
        return None;
    }
    let promise = |(key, value): (&str, &Yaml)| {
        let number = value.text().and_then(|text| text.parse().ok());
        match (value.flag(), number) {
            (_, Some(number)) => Declaration::int(key, value.key_span, number),
            (Some(flag), _) => Declaration::flag(key, value.key_span, flag),
            _ => (value.declare(key)).unwrap_or_else(|| Declaration::text(key, value.key_span, "")),
        }
    };
    Some(Declaration::bare("tolerates", node.key_span).with(node.entries().map(promise)))
}

impl TestSuite {
    pub fn read(cx: &mut ComposeContext, project: &Yaml, outer: &[(String, String)]) -> Self {
        let mut suite = Self {
            commands: outer.to_vec(),
            ..Self::default()
        };
        let mut settings = std::mem::take(&mut cx.included_settings);
        settings.extend(project.entry(EXTENSION).cloned());
        settings.retain(|it| cx.has(ModelRule::LoadsAndChecks) && !it.is_null());
        for wrong in settings.iter().filter(|it| it.map().is_none()) {
            cx.invalid(wrong.span, "x-chaosrun", "a mapping with `load` or `check`");
        }
        for (key, value) in settings.iter().flat_map(Yaml::entries) {
            if matches!(key, "load" | "check") {
                suite.add(cx, &project["services"], key, value);
            } else if key == "tolerates" {
                suite.declarations.extend(promises(cx, value));
            } else if key == "outside" {
                suite.outside.add(cx, value);
            } else if KEYS.contains(&key) {
                suite.roles.add(cx, &project["services"], key, value);
            } else {
                let help = suggest(key, KEYS.into_iter())
                    .unwrap_or(format!("expected one of `{}`", KEYS.join("`, `")));
                let message = format!("`{}` is not a key of `x-chaosrun`", clip(key));
                cx.error(value.key_span, &message, "unknown key", &help);
            }
        }
        for host in &suite.outside.hosts {
            (suite.roles).spare(&host.service, &outside::SPARED_FROM, host.span);
        }
        suite
    }

    /// Adds `SERVICE: COMMAND` in any form: a string, a mapping, or a list of those.
    fn add(&mut self, cx: &mut ComposeContext, services: &Yaml, key: &str, node: &Yaml) {
        let pairs = match (node.text(), node.map()) {
            (Some(text), _) => vec![(text.split_once(':'), node.span)],
            // The stack would pass without the command that is missing.
            _ if node.is_null() && cx.has(ModelRule::OpenPolicies) => vec![(None, node.key_span)],
            (_, Some(_)) => Vec::from_iter(
                node.entries()
                    .map(|(name, it)| (Some(name).zip(it.text()), it.key_span)),
            ),
            _ => {
                return node
                    .items()
                    .iter()
                    .for_each(|item| self.add(cx, services, key, item));
            }
        };
        for (pair, span) in pairs {
            let Some((service, command)) =
                pair.map(|(service, command)| (service.trim(), command.trim()))
            else {
                cx.invalid(span, key, "`SERVICE: COMMAND`, such as `tests: pytest`");
                continue;
            };
            if services.entry(service).is_none() {
                cx.undefined(span, "service", service, services.keys());
            }
            self.commands.push((service.to_owned(), command.to_owned()));
            let like = Declaration::text("in", span, service);
            self.declarations
                .push(Declaration::text(key, span, command).with([like]));
        }
    }

    pub fn runs_in(&self, service: &str) -> bool {
        self.commands_in(service).next().is_some()
    }

    fn commands_in<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a str> {
        let node = scalars::valid_name(service, scalars::MAX_NAME);
        let own = self
            .commands
            .iter()
            .filter(move |(name, _)| name == service || *name == node);
        own.map(|(_, command)| command.as_str())
    }

    /// The services on which those with commands depend, directly or not.
    pub fn needed_services(&self, services: &BTreeMap<String, Yaml>) -> BTreeSet<String> {
        let mut pending = Vec::from_iter(
            services
                .keys()
                .map(String::as_str)
                .filter(|name| self.runs_in(name)),
        );
        let mut needed = BTreeSet::new();
        while let Some(name) = pending.pop() {
            let dependencies = services
                .get(name)
                .into_iter()
                .flat_map(|it| it["depends_on"].entries());
            let required = dependencies.filter(|(_, it)| it["required"].flag() != Some(false));
            pending.extend(
                required
                    .map(|(name, _)| name)
                    .filter(|name| needed.insert((*name).to_owned())),
            );
        }
        needed
    }

    /// Picks the services whose own command is a test, which must not run as if it were part of the stack.
    pub fn choose_unstarted(
        &mut self,
        cx: &ComposeContext,
        services: &BTreeMap<String, Yaml>,
        is_active: impl Fn(&Yaml) -> bool,
    ) {
        let is_test = |(name, service): &(&String, &Yaml)| {
            let own = service["command"]
                .text()
                .map_or_else(|| service["command"].texts().join(" "), str::to_owned);
            let is_awaited = services
                .values()
                .any(|other| other["depends_on"].entry(name).is_some());
            let is_named = name
                .to_lowercase()
                .split(['-', '_', '.'])
                .any(|word| TEST_WORDS.contains(&word));
            let is_server = cx.has(ModelRule::JobsOfAnyName)
                && ["ports", "expose", "healthcheck"]
                    .iter()
                    .any(|key| service.entry(key).is_some());
            let is_same = self.commands_in(name).any(|command| command == own);
            self.runs_in(name)
                && !is_awaited
                && !(is_active(service) && self.roles.clients.contains(*name))
                && (!is_active(service)
                    || services.len() > 1 && (is_named && !is_server || is_same))
        };
        self.unstarted = services
            .iter()
            .filter(is_test)
            .map(|(name, _)| name.clone())
            .collect();
    }
}
