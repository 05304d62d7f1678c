//! Translates the keys that describe a service's program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use chaosrun_model::ModelRule;

use crate::context::{ComposeContext, clean, clip};
use crate::storage::DISK_SIZE;
use crate::yaml::Yaml;
use crate::{ComposeSpan, Declaration, scalars, variables};

/// Returns the children of a service's `guest`, except for `ready` and `file`.
pub(crate) fn settings(cx: &mut ComposeContext, name: &str, services: &Yaml) -> Vec<Declaration> {
    let service = &services[name];
    let mut out = image(cx, name, services);
    out.extend(program(cx, service));
    out.extend(process(cx, service));
    out.extend(service["group_add"].declare("groups"));
    out.extend(restart(cx, service));
    let read_only = &service["read_only"];
    if cx.has(ModelRule::OpenPolicies) && read_only.flag() == Some(true) {
        out.push(Declaration::flag("read-only", read_only.span, true));
    }
    out.extend(service["stop_signal"].declare("stop-signal"));
    if cx.has(ModelRule::OpenPolicies) {
        out.extend(duration("stop-grace", &service["stop_grace_period"]));
    }
    if service["init"].flag() == Some(true) {
        out.push(Declaration::flag("init", service["init"].span, true));
    }
    out.extend(limits(cx, &service["ulimits"]));
    out.push(Declaration::flag("placeholders", service.span, false));
    out.push(Declaration::text("image-volumes", service.span, DISK_SIZE));
    for hook in service["post_start"].items() {
        let command = &hook["command"];
        let words = command_words(cx, hook, "command").unwrap_or_default();
        out.push(Declaration::texts("post-start", command.span, words).with(process(cx, hook)));
    }
    out
}

fn image(cx: &mut ComposeContext, name: &str, services: &Yaml) -> Vec<Declaration> {
    let service = &services[name];
    let pull = pull(cx, &service["pull_policy"]);
    if !service["build"].is_null() {
        return vec![build(cx, &service["build"])];
    }
    let Some(image) = service["image"].non_empty() else {
        let message = format!("service `{}` has neither `image` nor `build`", clip(name));
        cx.error(
            service.span,
            &message,
            "nothing to run",
            "add e.g. `image: postgres:16`",
        );
        return Vec::new();
    };
    let builder = services.entries().find(|(name, other)| {
        let default = format!("{}-{name}", cx.project_name);
        let built = other["image"].non_empty().unwrap_or(&default);
        !other["build"].is_null()
            && built.trim_end_matches(":latest") == image.trim_end_matches(":latest")
    });
    if let Some((_, builder)) = builder {
        return vec![build(cx, &builder["build"])];
    }
    let image = Declaration::text("image", service["image"].span, format!("docker://{image}"));
    std::iter::once(image).chain(pull).collect()
}

fn pull(cx: &mut ComposeContext, node: &Yaml) -> Option<Declaration> {
    let policy = match node.non_empty()? {
        policy @ ("always" | "never") => policy,
        "missing" | "if_not_present" | "build" => "missing",
        policy
            if matches!(policy, "daily" | "weekly" | "refresh") || policy.starts_with("every_") =>
        {
            let help = "the image is pulled if it is missing, and then stays pinned to its digest";
            cx.warn(
                node.span,
                "a periodic `pull_policy` is ignored",
                "has no effect",
                help,
            );
            "missing"
        }
        _ => {
            cx.invalid(
                node.span,
                "pull_policy",
                "`always`, `never`, `missing` or `build`",
            );
            return None;
        }
    };
    Some(Declaration::text("pull", node.span, policy))
}

fn build(cx: &mut ComposeContext, build: &Yaml) -> Declaration {
    let span = build.entry("context").unwrap_or(build).span;
    let context = build["context"]
        .non_empty()
        .map_or_else(|| cx.project_directory.clone(), Into::into);
    if context.is_relative() {
        let help = "clone the repository and name its directory";
        cx.error(
            span,
            "a remote build context is not supported",
            "not a directory",
            help,
        );
    }
    let dockerfile = &build["dockerfile"];
    let custom = dockerfile.non_empty().filter(|path| *path != "Dockerfile");
    cx.host_path("build-image", span, &context)
        .with(
            custom.map(|path| {
                cx.host_path("dockerfile", dockerfile.span, &clean(&context.join(path)))
            }),
        )
        .with(build["target"].declare("target"))
        .with(assignments(
            cx,
            "arg",
            span,
            &build["args"],
            BTreeMap::new(),
        ))
}

/// Returns the words of a command, or `None` if it is absent or invalid.
fn command_words(cx: &mut ComposeContext, parent: &Yaml, key: &str) -> Option<Vec<String>> {
    let node = &parent[key];
    let Some(text) = node.text() else {
        return (!node.is_null()).then(|| node.texts().into_iter().map(str::to_owned).collect());
    };
    let Some((words, operator)) = scalars::words(text) else {
        cx.invalid(
            node.span,
            key,
            "a command with closed quotes and no unquoted parentheses",
        );
        return None;
    };
    if let Some(operator) = operator {
        let help = "Compose runs no shell and drops the rest too; write `sh -c '...'`";
        cx.warn(
            node.span,
            &format!("`{key}` ends at the unquoted `{operator}`"),
            "truncated",
            help,
        );
    }
    Some(words)
}

fn program(cx: &mut ComposeContext, service: &Yaml) -> Vec<Declaration> {
    let command = command_words(cx, service, "command").filter(|words| !words.is_empty());
    let span = service["entrypoint"].span;
    let mut out = Vec::new();
    let mut command_key = "args";
    match command_words(cx, service, "entrypoint") {
        None => {}
        Some(words) if !words.iter().all(String::is_empty) => {
            out.push(Declaration::texts("command", span, words))
        }
        Some(_) if command.is_some() => command_key = "command",
        Some(_) => {
            let help = "add the program to run as `command`";
            cx.error(
                span,
                "an empty `entrypoint` needs a `command`",
                "nothing to run",
                help,
            );
        }
    }
    out.extend(
        command.map(|words| Declaration::texts(command_key, service["command"].span, words)),
    );
    out
}

/// Translates the environment, user and directory of a service or a hook.
fn process(cx: &mut ComposeContext, node: &Yaml) -> impl Iterator<Item = Declaration> + use<> {
    // Env files can refer to `environment`, which overrides them afterwards.
    let own = node["environment"].entries();
    let mut values = own
        .filter_map(|(name, value)| Some((name.to_owned(), value.text()?.to_owned())))
        .collect();
    let mut seen = BTreeSet::new();
    for file in node["env_file"].items() {
        let path = Path::new(file["path"].text().unwrap_or_default());
        if (file["required"].flag() != Some(false) || path.exists()) && seen.insert(path) {
            let is_raw = !file["format"].is_null();
            variables::read_env_file(cx, path, Some(file["path"].span), is_raw, &mut values);
        }
    }
    let span = node.entry("env_file").unwrap_or(node).span;
    let env = assignments(cx, "env", span, &node["environment"], values);
    [
        env,
        node["user"].declare("user"),
        node["working_dir"].declare("cwd"),
    ]
    .into_iter()
    .flatten()
}

/// Declares the entries of `node` over `defaults`. An entry without a value takes that of the variable.
fn assignments(
    cx: &mut ComposeContext,
    key: &str,
    span: ComposeSpan,
    node: &Yaml,
    mut defaults: BTreeMap<String, String>,
) -> Option<Declaration> {
    for (name, value) in node.entries().filter(|(name, _)| !name.is_empty()) {
        defaults.remove(name);
        if let Some(text) = value
            .text()
            .map(str::to_owned)
            .or_else(|| cx.variable(name))
        {
            cx.charge(size_of::<Declaration>() + text.len(), Some(span))?;
            defaults.insert(name.to_owned(), text);
        }
    }
    let span_of = |name| node.entry(name).map_or(span, |value| value.key_span);
    let entries = defaults
        .iter()
        .map(|(name, text)| Declaration::text(name, span_of(name), text));
    (!defaults.is_empty()).then(|| Declaration::bare(key, span).with(entries))
}

fn limits(cx: &mut ComposeContext, node: &Yaml) -> Vec<Declaration> {
    if !cx.has(ModelRule::ContainerLimits) {
        return Vec::new();
    }
    let mut out = Vec::new();
    for (name, limit) in node.entries() {
        let values = ["soft", "hard"].map(|key| {
            Some(Declaration::int(
                key,
                limit.span,
                limit[key].text()?.parse().ok()?,
            ))
        });
        match values {
            [Some(soft), Some(hard)] => {
                out.push(Declaration::text("ulimit", limit.key_span, name).with([soft, hard]))
            }
            _ => cx.invalid(
                limit.span,
                name,
                "a number, or a mapping with the numbers `soft` and `hard`",
            ),
        }
    }
    out
}

fn restart(cx: &mut ComposeContext, service: &Yaml) -> Option<Declaration> {
    let deployed = &service["deploy"]["restart_policy"];
    if cx.has(ModelRule::OpenPolicies) && !deployed.is_null() {
        let policy = match deployed["condition"].text() {
            Some("none") => "never",
            Some("on-failure") => "on-failure",
            _ => "always",
        };
        return Some(Declaration::text("restart", deployed.span, policy));
    }
    let node = &service["restart"];
    let policy = match node.non_empty()? {
        "no" | "false" => "never",
        "always" | "unless-stopped" => "always",
        "on-failure" => "on-failure",
        text if text
            .strip_prefix("on-failure:")
            .is_some_and(|count| count.parse::<u32>().is_ok()) =>
        {
            let help = "the service restarts after every failure";
            cx.warn(
                node.span,
                "the retry limit of `restart` is ignored",
                "has no limit",
                help,
            );
            "on-failure"
        }
        _ => {
            cx.invalid(
                node.span,
                "restart",
                "`no`, `always`, `on-failure` or `unless-stopped`",
            );
            return None;
        }
    };
    Some(Declaration::text("restart", node.span, policy))
}

/// Translates `healthcheck` to the children of `ready`.
pub(crate) fn probe(cx: &mut ComposeContext, service: &Yaml) -> Vec<Declaration> {
    let check = &service["healthcheck"];
    let test = &check["test"];
    let timeout = &check["timeout"];
    let state = |state| vec![Declaration::text("state", service.span, state)];
    let words = match &test.texts()[..] {
        _ if check["disable"].flag() == Some(true) => return state("started"),
        ["NONE", ..] => return state("started"),
        [] => {
            if !timeout.is_null() {
                let help =
                    "the image's health check uses its own timeout; repeat the check in `test`";
                cx.warn(
                    timeout.key_span,
                    "`timeout` without `test` is ignored",
                    "has no effect",
                    help,
                );
            }
            return state("healthy");
        }
        ["CMD", words @ ..] if !words.is_empty() => words.to_vec(),
        ["CMD-SHELL", words @ ..] if !words.is_empty() => [&["/bin/sh", "-c"], words].concat(),
        _ => {
            cx.invalid(
                test.span,
                "test",
                "a string, `[CMD, ...]`, `[CMD-SHELL, ...]` or `[NONE]`",
            );
            return Vec::new();
        }
    };
    let limit = duration("timeout", timeout)
        .filter(|_| timeout.text().and_then(scalars::duration_ms) != Some(0))
        .unwrap_or_else(|| Declaration::text("timeout", test.span, "30s"));
    vec![Declaration::texts("command", test.span, words), limit]
}

/// Declares one of Compose's durations under a scenario key, if it is set.
fn duration(key: &str, node: &Yaml) -> Option<Declaration> {
    let text = match node.text().and_then(scalars::duration_ms)? {
        ms if ms % 1000 == 0 => format!("{}s", ms / 1000),
        ms => format!("{ms}ms"),
    };
    Some(Declaration::text(key, node.span, text))
}
