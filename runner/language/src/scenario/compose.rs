//! Compose files as scenarios. `chaosrun-compose` translates the services, and this module validates
//! the result like any other document and adds default settings.

mod defaults;

use std::path::Path;
use std::sync::Arc;

use chaosrun_compose::{
    ComposeHost, ComposeOptions, ComposeScope, ComposeSpan, Declaration, DeclarationValue,
    translate,
};

use super::access::{HostAccess, ScenarioDir};
use super::block::ScenarioBlock;
use super::diag::{Diag, Diags};
use super::source::{ScenarioSyntax, SourceMap, Span, read_text};
use super::tree::{RawValue, TreeEntry, TreeValue};
use super::validate::BlockValidator;
use super::{codes, kdl, vocab};

/// Reads Compose files on behalf of the scenario loader.
pub(super) struct ComposeLoader<'a> {
    pub sources: &'a mut SourceMap,
    pub earlier: &'a SourceMap,
    pub diags: &'a mut Diags,
    pub confined_to: Option<&'a ScenarioDir>,
    pub outer: &'a OuterSettings,
}

/// What the files that enclose a Compose file say about it.
#[derive(Clone)]
pub(super) struct OuterSettings {
    default_model: u32,
    model: Option<u32>,
    /// The service and text of each `load` and `check` command.
    commands: Vec<(String, String)>,
    has_checks: bool,
}

impl OuterSettings {
    pub fn new(default_model: u32) -> Self {
        Self {
            default_model,
            model: None,
            commands: Vec::new(),
            has_checks: false,
        }
    }

    /// The settings for what the file `block` includes.
    pub fn within(&self, block: &ScenarioBlock) -> Self {
        let mut inner = self.clone();
        inner.model = self
            .model
            .or(block.unsigned("model").map(|model| model as u32));
        inner.has_checks |= block.has("check");
        let commands = block.blocks("load").chain(block.blocks("check"));
        let commands = commands
            .filter_map(|it| Some((it.text("in")?.to_owned(), it.text("command")?.to_owned())));
        inner.commands.extend(commands);
        inner
    }
}

impl ComposeHost for ComposeLoader<'_> {
    fn read(&mut self, path: &Path) -> Result<(u32, Arc<str>), String> {
        if let Some((file, known)) = (0..)
            .zip(self.sources.all())
            .find(|(_, known)| known.path == path)
        {
            return Ok((file, Arc::clone(&known.text)));
        }
        if let Some(target) = self
            .confined_to
            .and_then(|dir| dir.resolve_if_outside(path))
        {
            self.diags.push(HostAccess::Read(target).to_error(None));
            return Err("`--no-build` forbids it".to_owned());
        }
        let name = path.display().to_string();
        let source = match self.earlier.reuse(path, &name) {
            Some(source) => source,
            None => read_text(path, &name, None).map_err(|diag| diag.message)?,
        };
        let text = Arc::clone(&source.text);
        Ok((self.sources.add(source), text))
    }

    fn variable(&self, name: &str) -> Option<String> {
        // An untrusted file must not copy the user's secrets into a report.
        if self.confined_to.is_some() {
            return None;
        }
        std::env::var(name).ok()
    }
}

impl ComposeLoader<'_> {
    /// The complete scenario for the Compose file with this index.
    pub fn standalone(mut self, file: u32) -> Option<ScenarioBlock> {
        let files = vec![self.sources.get(file)?.path.clone()];
        let options = ComposeOptions {
            files,
            ..ComposeOptions::default()
        };
        self.load(&options, true, Span::new(file, 0, 0))
    }

    /// The settings that a `compose` block adds to its scenario.
    pub fn services(mut self, block: &ScenarioBlock) -> Option<ScenarioBlock> {
        block.text("path")?;
        let paths = |key| {
            let texts = block.texts(key).into_iter();
            texts.map(|path| self.sources.resolve(&path.value, path.span))
        };
        let options = ComposeOptions {
            files: paths("path").chain(paths("override")).collect(),
            profiles: block
                .texts("profile")
                .into_iter()
                .map(|name| name.value)
                .collect(),
            env_files: paths("env-file").collect(),
        };
        self.load(&options, false, block.span_of("path"))
    }

    fn load(
        &mut self,
        options: &ComposeOptions,
        is_standalone: bool,
        at: Span,
    ) -> Option<ScenarioBlock> {
        let scope = ComposeScope {
            model: self.outer.model.unwrap_or(self.outer.default_model),
            commands: self.outer.commands.clone(),
        };
        let translation = translate(options, &scope, self);
        let has_errors = translation.problems.iter().any(|problem| problem.is_error);
        for problem in translation.problems {
            let diag = match problem.is_error {
                true => Diag::error(codes::COMPOSE, problem.message),
                false => Diag::warning(codes::COMPOSE, problem.message),
            };
            let help = Some(problem.help).filter(|help| !help.is_empty());
            self.diags.push(
                diag.label(problem.span.map_or(at, span), problem.label)
                    .help_opt(help),
            );
        }
        if has_errors {
            return None;
        }
        let mut declarations = translation.declarations;
        let has_checks = self.outer.has_checks || declarations.iter().any(|it| it.key == "check");
        let defaults = match is_standalone {
            true => defaults::standalone(&mut declarations, has_checks, scope.model),
            false => {
                // The scenario chooses the faults.
                declarations.retain(|it| it.key != "tolerates");
                defaults::DEFAULTS.to_owned()
            }
        };
        let mut entries: Vec<TreeEntry> = declarations.into_iter().map(entry).collect();
        let mut defaults = kdl::parse(&defaults, at.file, self.diags);
        set_spans(&mut defaults, at);
        entries.extend(defaults);
        let name = TreeValue {
            raw: RawValue::Str(translation.name),
            span: at,
        };
        let mut validator = BlockValidator {
            language: ScenarioSyntax::Kdl,
            diags: self.diags,
        };
        Some(validator.block(&vocab::ROOT, &[name], &entries, at))
    }
}

fn span(span: ComposeSpan) -> Span {
    Span::new(span.file, span.start, span.end)
}

fn entry(declaration: Declaration) -> TreeEntry {
    let span = span(declaration.span);
    let args = declaration.args.into_iter().map(|value| TreeValue {
        raw: match value {
            DeclarationValue::Text(text) => RawValue::Str(text),
            DeclarationValue::Int(number) => RawValue::Int(number),
            DeclarationValue::Bool(flag) => RawValue::Bool(flag),
        },
        span,
    });
    let raw = RawValue::Node(
        args.collect(),
        declaration.children.into_iter().map(entry).collect(),
    );
    TreeEntry {
        key: declaration.key,
        key_span: span,
        value: TreeValue { raw, span },
    }
}

fn set_spans(entries: &mut [TreeEntry], span: Span) {
    for entry in entries {
        entry.key_span = span;
        entry.value.span = span;
        if let RawValue::Node(args, children) = &mut entry.value.raw {
            args.iter_mut().for_each(|arg| arg.span = span);
            set_spans(children, span);
        }
    }
}
