//! Reads Compose files and translates them to scenario declarations.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! Each file is parsed (`yaml`), interpolated (`variables`) and rewritten to the long syntax (`canonical`).
//! The files are then merged (`project`, `include`), and their keys are checked (`keys`). Each service
//! becomes a guest (`guest`) on one or more nodes (`placement`, `stack`, `names`, `storage`). The scenario
//! loader validates the result.

mod canonical;
mod context;
mod extension;
mod guest;
mod include;
mod keys;
mod names;
mod outside;
mod placement;
mod project;
mod roles;
mod scalars;
mod stack;
mod storage;
mod suite;
mod variables;
mod yaml;

use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The source of files and environment variables.
pub trait ComposeHost {
    /// Registers a file for diagnostics and returns its id and its text, which may have a BOM and CRLF.
    fn read(&mut self, path: &Path) -> Result<(u32, Arc<str>), String>;
    /// Returns the value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// A byte range in a Compose file. It never points into an env file, which may hold secrets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ComposeSpan {
    /// The id that [`ComposeHost::read`] returned.
    pub file: u32,
    /// The offset of the first byte.
    pub start: usize,
    /// The offset after the last byte.
    pub end: usize,
}

/// What to read.
#[derive(Clone, Debug, Default)]
pub struct ComposeOptions {
    /// The files to merge, in order. A single file with a standard name also gets its `.override` sibling.
    pub files: Vec<PathBuf>,
    /// The active profiles. The default is `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// Files with variables for interpolation. The default is `.env` next to the first file.
    pub env_files: Vec<PathBuf>,
}

/// What the scenario around a Compose project says about it.
#[derive(Clone, Debug)]
pub struct ComposeScope {
    /// The machine model. Older ones keep the translation of their release.
    pub model: u32,
    /// The service and text of each `load` and `check` command.
    pub commands: Vec<(String, String)>,
}

/// An argument of a declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeclarationValue {
    /// A string. A host path is absolute, or relative to the directory of the file of its span.
    Text(String),
    /// An integer.
    Int(i64),
    /// A boolean.
    Bool(bool),
}

/// The equivalent of a KDL node. Properties are children with one argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The scenario key.
    pub key: String,
    /// The text that this was translated from.
    pub span: ComposeSpan,
    /// The arguments.
    pub args: Vec<DeclarationValue>,
    /// The nested declarations.
    pub children: Vec<Declaration>,
}

impl Declaration {
    fn texts<T: Into<String>>(
        key: &str,
        span: ComposeSpan,
        args: impl IntoIterator<Item = T>,
    ) -> Self {
        let args = args
            .into_iter()
            .map(|arg| DeclarationValue::Text(arg.into()))
            .collect();
        Self {
            key: key.to_owned(),
            span,
            args,
            children: Vec::new(),
        }
    }

    fn text(key: &str, span: ComposeSpan, arg: impl Into<String>) -> Self {
        Self::texts(key, span, [arg])
    }

    fn bare(key: &str, span: ComposeSpan) -> Self {
        Self::texts(key, span, None::<String>)
    }

    fn flag(key: &str, span: ComposeSpan, value: bool) -> Self {
        Self {
            args: vec![DeclarationValue::Bool(value)],
            ..Self::bare(key, span)
        }
    }

    fn int(key: &str, span: ComposeSpan, value: i64) -> Self {
        Self {
            args: vec![DeclarationValue::Int(value)],
            ..Self::bare(key, span)
        }
    }

    fn with(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children);
        self
    }
}

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ComposeProblem {
    /// Whether the stack can't run.
    pub is_error: bool,
    /// The headline.
    pub message: String,
    /// The location, if it is in a Compose file.
    pub span: Option<ComposeSpan>,
    /// The text to show at the location.
    pub label: String,
    /// The consequence or the fix.
    pub help: String,
}

/// The result of [`translate`].
#[derive(Clone, Debug)]
pub struct ComposeTranslation {
    /// The project's name, valid as a scenario name.
    pub name: String,
    /// The declarations, such as `guest`, `network` and `node`. There are none if a problem is an error.
    pub declarations: Vec<Declaration>,
    /// The problems, in the order of their locations.
    pub problems: Vec<ComposeProblem>,
}

/// Translates a Compose project that is part of a scenario.
pub fn translate(
    options: &ComposeOptions,
    scope: &ComposeScope,
    host: &mut dyn ComposeHost,
) -> ComposeTranslation {
    let mut cx = context::ComposeContext::new(host, scope.model);
    let mut declarations = Vec::new();
    if let Some((project, suite)) = project::load(&mut cx, options, &scope.commands) {
        declarations = stack::declare(&mut cx, &project, &suite);
    }
    if cx.has_errors() {
        declarations.clear();
    }
    let mut problems = Vec::from_iter(cx.problems);
    problems.sort_by_key(|problem| problem.span);
    ComposeTranslation {
        name: scalars::valid_name(&cx.project_name, scalars::MAX_NAME),
        declarations,
        problems,
    }
}
