//! The top-level `include`: other projects, each with its own directory and variables.

use std::path::{Path, PathBuf};

use chaosrun_model::ModelRule;

use crate::context::{ComposeContext, MAX_DEPTH, clean, directory_of};
use crate::project::merge;
use crate::project::{merge_documents, read_documents, read_variables};
use crate::yaml::{Yaml, YamlValue};

const RESOURCES: [&str; 5] = ["services", "networks", "volumes", "secrets", "configs"];
/// What each inclusion costs of the size budget, so that small files cannot multiply for long.
const INCLUDE_BYTES: usize = 16 << 10;

/// Returns the resources of all projects that `entries` name.
pub(crate) fn load_all(cx: &mut ComposeContext, entries: &Yaml, directory: &Path) -> Option<Yaml> {
    if entries.is_null() {
        return Some(entries.clone());
    }
    let mut all = Yaml::new(entries.span, YamlValue::Map(Default::default()));
    for entry in entries.items() {
        let mut project = load(cx, entry, directory)?;
        if let Some(settings) = project.entry("x-chaosrun") {
            if !cx.has(ModelRule::IncludedCommands) {
                let message = "this machine model ignores the `x-chaosrun` of an included file";
                cx.warn(
                    settings.key_span,
                    message,
                    "ignored",
                    "move it to the file that you run",
                );
            } else if cx
                .included_settings
                .iter()
                .all(|known| known.key_span != settings.key_span)
            {
                cx.included_settings.push(settings.clone());
            }
        }
        project
            .map_mut()?
            .retain(|kind, _| RESOURCES.contains(&kind.as_str()));
        for (kind, resources) in project.map_mut()? {
            // Two projects may include the same file, whose lists must not double.
            let is_repeat = |name: &String, resource: &Yaml| {
                all[kind.as_str()]
                    .entry(name)
                    .is_some_and(|it| it.key_span == resource.key_span)
            };
            if let Some(resources) = resources.map_mut() {
                resources.retain(|name, resource| !is_repeat(name, resource));
            }
        }
        merge(&mut all, project, &[]);
    }
    Some(all)
}

fn load(cx: &mut ComposeContext, entry: &Yaml, directory: &Path) -> Option<Yaml> {
    let paths = |node: &Yaml| -> Vec<PathBuf> {
        let texts = node
            .non_empty()
            .map_or_else(|| node.texts(), |text| vec![text]);
        texts
            .iter()
            .map(|text| clean(&directory.join(text)))
            .collect()
    };
    let source = entry.entry("path").unwrap_or(entry);
    let files = paths(source);
    let is_remote = |text: &str| text.contains("://") || text.starts_with("git@");
    let first = match files.first() {
        Some(first) if !source.text().is_some_and(is_remote) => first,
        _ => {
            cx.invalid(
                entry.span,
                "include",
                "the path of a local file, or a mapping with `path`",
            );
            return None;
        }
    };
    if cx.including.contains(first) || cx.including.len() == MAX_DEPTH {
        let message = "`include` forms a cycle or is more than 64 levels deep";
        cx.error(
            source.span,
            message,
            "part of the chain",
            "move the shared services into a third file",
        );
        return None;
    }
    cx.charge(INCLUDE_BYTES, Some(entry.span))?;
    let own_directory = paths(&entry["project_directory"])
        .pop()
        .unwrap_or_else(|| directory_of(first));
    // The variables of the including project take precedence.
    let mut variables =
        read_variables(cx, &paths(&entry["env_file"]), &own_directory.join(".env"))?;
    variables.extend(cx.dotenv.clone());
    let mut documents = Vec::new();
    for path in &files {
        documents.extend(read_documents(cx, path, Some(source.span))?);
    }
    let outer = std::mem::replace(&mut cx.dotenv, variables);
    cx.including.push(first.clone());
    let mut project = merge_documents(cx, documents, &own_directory);
    let services = project
        .as_mut()
        .and_then(|project| project.entry_mut("services"));
    for service in services.map(Yaml::children_mut).unwrap_or_default() {
        resolve_defaults(cx, service, &own_directory);
    }
    cx.including.pop();
    cx.dotenv = outer;
    project
}

/// Fills in what depends on the service's own project, and would later be taken from the outermost one.
fn resolve_defaults(cx: &ComposeContext, service: &mut Yaml, directory: &Path) {
    let fill = |assignments: Option<&mut Yaml>| {
        for (name, value) in assignments.and_then(Yaml::map_mut).into_iter().flatten() {
            if value.is_null()
                && let Some(text) = cx.variable(name)
            {
                value.value = YamlValue::Text(text);
            }
        }
    };
    fill(service.entry_mut("environment"));
    let Some(build) = service.entry_mut("build") else {
        return;
    };
    fill(build.entry_mut("args"));
    let context = Yaml::new(
        build.span,
        YamlValue::Text(directory.to_string_lossy().into_owned()),
    );
    if let Some(build) = build.map_mut() {
        build.entry("context".to_owned()).or_insert(context);
    }
}
