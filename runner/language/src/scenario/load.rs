//! Loading of scenario files: reading, parsing, validation, includes and matrix expansion.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::access::{HostAccess, ScenarioDir, host_access};
use super::block::{BlockField, FieldValue, ScenarioBlock, merge};
use super::compose::{ComposeLoader, OuterSettings};
use super::diag::{Diag, Diags};
use super::source::{self, ScenarioSyntax, SourceFile, SourceMap, Span, Spanned, is_compose};
use super::suggest::did_you_mean;
use super::tree::{RawValue, TreeEntry};
use super::validate::BlockValidator;
use super::vocab::{NEWEST_MODEL, ROOT, TOLERATES};
use super::{codes, kdl, matrix, toml, verbatim};

/// The maximum nesting depth of includes.
const MAX_INCLUDE_DEPTH: usize = 16;

/// The maximum total number of files in a scenario.
const MAX_FILES: usize = 256;

/// The newest version of the language.
const SCHEMA: i64 = 1;

/// One validated scenario: a whole file, or one variant of its matrix.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The scenario's name.
    pub name: Spanned<String>,
    /// The variant's name, e.g. `kernel=tiny,loss=1%`; empty if there is no matrix.
    pub variant: String,
    /// The settings, merged from all included files.
    pub body: ScenarioBlock,
}

/// The result of loading a scenario file.
#[derive(Debug, Default)]
pub struct LoadedFile {
    /// The source files, for rendering diagnostics.
    pub sources: SourceMap,
    /// The scenarios. Those with errors contain whatever could be recovered.
    pub scenarios: Vec<Scenario>,
    /// The whole document before matrix expansion, merged from all included files.
    pub root: Option<ScenarioBlock>,
    /// Whether this is a fragment: a file without a scenario name, meant to be included.
    pub fragment: bool,
    /// The errors and warnings.
    pub diags: Diags,
}

impl LoadedFile {
    /// The paths of the included files.
    pub fn included(&self) -> impl Iterator<Item = &Path> {
        let files = self.sources.all().iter().skip(1);
        files.map(|source| source.path.as_path())
    }
}

/// Loads a scenario file and its includes. Errors are returned in [`LoadedFile::diags`].
#[must_use]
pub fn load(path: &Path) -> LoadedFile {
    load_with_model(path, false, false, NEWEST_MODEL)
}

/// Like [`load`], for a scenario whose default machine model is `model`. With `may_be_fragment`, a file
/// without a scenario name is no error. If it `is_confined`, no file outside its directory is read, and each
/// [`HostAccess`] is an error that leaves no scenario to compile.
#[must_use]
pub fn load_with_model(
    path: &Path,
    may_be_fragment: bool,
    is_confined: bool,
    model: u32,
) -> LoadedFile {
    let mut loaded = load_as(
        path,
        may_be_fragment,
        is_confined.then(|| ScenarioDir::of(path)),
        model,
    );
    for access in is_confined
        .then(|| host_access(&loaded))
        .into_iter()
        .flatten()
    {
        loaded.diags.push(access.value.to_error(Some(access.span)));
        loaded.scenarios.clear();
    }
    loaded
}

fn read(path: &Path, name: &str, at: Option<Span>) -> Result<SourceFile, Box<Diag>> {
    match is_compose(path) {
        true => source::read_text(path, name, at),
        false => source::read(path, name, at),
    }
}

/// The `restart` faults below `block` that name a guest, as `preload` blocks.
fn preloads(block: &ScenarioBlock) -> Vec<BlockField> {
    let key = ROOT
        .key("preload", false)
        .expect("the vocabulary has the key");
    let of_field = |field: &BlockField| match &field.value.value {
        FieldValue::Block(inner) if field.key.name == "restart" && inner.has("guest") => {
            vec![BlockField {
                key,
                ..field.clone()
            }]
        }
        FieldValue::Block(inner) => preloads(inner),
        _ => Vec::new(),
    };
    block.fields.iter().flat_map(of_field).collect()
}

/// Leaves only the checks and the versions of a `tolerates` block.
fn withhold_standard_faults(file: &mut ScenarioBlock) {
    let key = TOLERATES
        .key("standard-faults", false)
        .expect("the vocabulary has the key");
    for field in file
        .fields
        .iter_mut()
        .filter(|field| field.key.name == "tolerates")
    {
        if let FieldValue::Block(block) = &mut field.value.value {
            let value = Spanned::new(FieldValue::Bool(false), block.span);
            Arc::make_mut(block).fields.push(BlockField {
                key,
                key_span: field.key_span,
                value,
            });
        }
    }
}

fn load_as(
    path: &Path,
    may_be_fragment: bool,
    confined_to: Option<ScenarioDir>,
    model: u32,
) -> LoadedFile {
    let name = path.display().to_string();
    let source = match confined_to
        .as_ref()
        .and_then(|dir| dir.resolve_if_outside(path))
    {
        Some(target) => Err(Box::new(HostAccess::Read(target).to_error(None))),
        None => read(path, &name, None),
    };
    match source {
        Ok(source) => load_source(
            source,
            may_be_fragment,
            confined_to,
            &SourceMap::default(),
            model,
        ),
        Err(diag) => {
            let mut loaded = LoadedFile::default();
            loaded.diags.push(*diag);
            loaded
        }
    }
}

/// Loads a scenario from a string. Its paths are relative to the given directory.
#[must_use]
pub fn load_text(text: &str, language: ScenarioSyntax, name: &str, dir: &Path) -> LoadedFile {
    let source = SourceFile {
        name: name.to_owned(),
        path: dir.join(name),
        text: text.into(),
        language,
    };
    load_source(source, false, None, &SourceMap::default(), NEWEST_MODEL)
}

/// Loads KDL text as if it were the file `path`. Included files that are among `earlier` keep the text that
/// they had then, and are not opened again.
#[must_use]
pub fn load_derived(text: &str, path: &Path, earlier: &SourceMap) -> LoadedFile {
    let source = SourceFile {
        name: path.display().to_string(),
        path: path.to_owned(),
        text: text.into(),
        language: ScenarioSyntax::Kdl,
    };
    load_source(source, false, None, earlier, NEWEST_MODEL)
}

fn load_source(
    source: SourceFile,
    may_be_fragment: bool,
    confined_to: Option<ScenarioDir>,
    earlier: &SourceMap,
    model: u32,
) -> LoadedFile {
    let mut loader = ScenarioLoader {
        sources: SourceMap::default(),
        diags: Diags::default(),
        seen: BTreeSet::new(),
        stack: Vec::new(),
        earlier,
        confined_to,
        outer: OuterSettings::new(model),
    };
    let root = loader.file(source, None);
    let mut loaded = LoadedFile {
        sources: loader.sources,
        scenarios: Vec::new(),
        root: None,
        fragment: false,
        diags: loader.diags,
    };
    let Some(root) = root else { return loaded };
    loaded.fragment = may_be_fragment && !root.has("name");
    if loaded.fragment {
        // A fragment only has to parse and validate.
    } else if let Some(name) = check_main_keys(&root, &mut loaded.diags) {
        let variants = matrix::expand(&name, &root, &mut loaded.diags).into_iter();
        loaded.scenarios = variants
            .flat_map(|one| super::settings::expand(one, &mut loaded.diags))
            .collect();
    }
    loaded.root = Some(root);
    loaded
}

/// Checks the keys that the main file itself must have, and returns the scenario's name.
fn check_main_keys(root: &ScenarioBlock, diags: &mut Diags) -> Option<Spanned<String>> {
    if !root.has("schema") {
        diags.push(
            Diag::error(
                codes::MISSING_KEY,
                "the scenario does not declare its language version",
            )
            .label(root.span, "`schema` is missing")
            .help("add `schema=1` after the name; in TOML, write `schema = 1` at the top"),
        );
    }
    match root.spanned_text("name") {
        Some(name) => Some(Spanned::new(name.value.to_owned(), name.span)),
        None => {
            if !root.has("name") {
                diags.push(
                    Diag::error(codes::MISSING_KEY, "the scenario has no name")
                        .label(root.span, "the name is missing")
                        .help(
                            "write `scenario \"name\" schema=1 { ... }`; in TOML, write \
                             `name = \"...\"` at the top",
                        ),
                );
            }
            None
        }
    }
}

struct ScenarioLoader<'a> {
    /// Files to take from an earlier load.
    earlier: &'a SourceMap,
    sources: SourceMap,
    diags: Diags,
    /// The files loaded so far. Each is included only once.
    seen: BTreeSet<PathBuf>,
    /// The chain of files being loaded, main file first, each with the span of its `include`.
    stack: Vec<(PathBuf, Option<Span>)>,
    /// If set, includes outside this directory are rejected.
    confined_to: Option<ScenarioDir>,
    outer: OuterSettings,
}

impl ScenarioLoader<'_> {
    /// Parses and validates one file, and merges it over its includes.
    fn file(&mut self, source: SourceFile, at: Option<Span>) -> Option<ScenarioBlock> {
        let dir = source.path.parent().unwrap_or(Path::new("")).to_owned();
        let display = Path::new(&source.name)
            .parent()
            .unwrap_or(Path::new(""))
            .to_owned();
        let identity = source
            .path
            .canonicalize()
            .unwrap_or_else(|_| source.path.clone());
        let language = source.language;
        let text = source.text.clone();
        let is_compose = is_compose(&source.path);
        let file = self.sources.add(source);
        let block = match language {
            _ if is_compose => self.compose().standalone(file)?,
            ScenarioSyntax::Kdl => {
                let mut entries = kdl::parse(&text, file, &mut self.diags);
                kdl::check_quotes(&text, &mut entries, &mut self.diags);
                verbatim::restore_spelling(&text, "", &mut entries);
                self.kdl_root(entries, file)?
            }
            ScenarioSyntax::Toml => {
                let mut entries = toml::parse(&text, file, &mut self.diags);
                verbatim::restore_spelling(&text, "", &mut entries);
                let span = entries
                    .first()
                    .map_or(Span::new(file, 0, 0), |e| e.key_span);
                BlockValidator {
                    language,
                    diags: &mut self.diags,
                }
                .block(&ROOT, &[], &entries, span)
            }
        };
        self.check_schema(&block);
        self.seen.insert(identity.clone());
        self.stack.push((identity, at));
        let inner = self.outer.within(&block);
        let outer = std::mem::replace(&mut self.outer, inner);
        let mut base: Option<ScenarioBlock> = None;
        for include in block.blocks("include") {
            let Some(path) = include.spanned_text("path") else {
                continue;
            };
            let path = Spanned::new(path.value.to_owned(), path.span);
            let included = self.include(&dir, &display, &path);
            let Some(included) = included.and_then(|file| self.select_included(file, include))
            else {
                continue;
            };
            base = Some(match base {
                Some(base) => merge(&base, &included),
                None => included,
            });
        }
        self.stack.pop();
        let services = block
            .block("compose")
            .map(|compose| self.compose().services(compose));
        self.outer = outer;
        if let Some(services) = services {
            let services = services?;
            base = Some(base.map_or(services.clone(), |base| merge(&services, &base)));
        }
        Some(match base {
            Some(mut base) => {
                // `name` and `schema` are never inherited.
                base.fields
                    .retain(|f| !matches!(f.key.name, "name" | "schema"));
                merge(&base, &block)
            }
            None => block,
        })
    }

    fn compose(&mut self) -> ComposeLoader<'_> {
        ComposeLoader {
            sources: &mut self.sources,
            earlier: self.earlier,
            diags: &mut self.diags,
            confined_to: self.confined_to.as_ref(),
            outer: &self.outer,
        }
    }

    fn include(
        &mut self,
        dir: &Path,
        display: &Path,
        path: &Spanned<String>,
    ) -> Option<ScenarioBlock> {
        let target = dir.join(&path.value);
        if let Some(target) = self
            .confined_to
            .as_ref()
            .and_then(|f| f.resolve_if_outside(&target))
        {
            self.diags
                .push(HostAccess::Read(target).to_error(Some(path.span)));
            return None;
        }
        let name = display.join(&path.value).display().to_string();
        let identity = target.canonicalize().unwrap_or_else(|_| target.clone());
        if let Some(at) = self.stack.iter().position(|(p, _)| *p == identity) {
            let mut diag = Diag::error(
                codes::INCLUDE_CYCLE,
                format!("`{}` includes itself", path.value),
            )
            .label(path.span, "completes the cycle");
            for (_, via) in &self.stack[at + 1..] {
                diag = diag.label_opt(*via, "part of the cycle");
            }
            self.diags
                .push(diag.help("move the shared settings into a third file"));
            return None;
        }
        if self.stack.len() >= MAX_INCLUDE_DEPTH || self.sources.all().len() >= MAX_FILES {
            self.diags.push(
                Diag::error(
                    codes::TOO_MANY_INCLUDES,
                    format!(
                        "includes exceed the limit of {MAX_INCLUDE_DEPTH} levels or \
                         {MAX_FILES} files"
                    ),
                )
                .label(path.span, "this file is not read")
                .help("include fewer files"),
            );
            return None;
        }
        if self.seen.contains(&identity) {
            return None;
        }
        let earlier = self.earlier.reuse(&target, &name);
        match earlier.map_or_else(|| read(&target, &name, Some(path.span)), Ok) {
            Ok(source) => self.file(source, Some(path.span)),
            Err(diag) => {
                self.diags.push(*diag);
                None
            }
        }
    }

    /// Applies an `include`'s `variant` and `without` keys to the included file.
    fn select_included(
        &mut self,
        mut file: ScenarioBlock,
        include: &ScenarioBlock,
    ) -> Option<ScenarioBlock> {
        if let Some(wanted) = include.spanned_text("variant") {
            let name = Spanned::new(String::new(), include.span);
            let variants = matrix::expand(&name, &file, &mut self.diags);
            let known = variants.iter().map(|one| one.variant.as_str());
            let help = did_you_mean(wanted.value, known.filter(|name| !name.is_empty()));
            let found = variants.into_iter().find(|one| one.variant == wanted.value);
            let Some(found) = found else {
                self.diags.push(
                    Diag::error(
                        codes::UNDEFINED_NAME,
                        format!("the included file has no variant `{}`", wanted.value),
                    )
                    .label(wanted.span, "unknown variant")
                    .help(
                        help.unwrap_or_else(|| {
                            "`chaosrun list FILE` lists the variants".to_owned()
                        }),
                    ),
                );
                return None;
            };
            file = found.body;
            file.fields.retain(|field| field.key.name != "matrix");
        }
        let without = include.texts("without");
        let left_out = |name: &str| without.iter().any(|one| one.value == name);
        if left_out("faults") {
            // The nodes must boot the same images with any subset of the faults, or findings would not
            // reproduce.
            let preloads = file.block("faults").map(|faults| preloads(faults));
            file.fields.extend(preloads.unwrap_or_default());
            withhold_standard_faults(&mut file);
        }
        file.fields.retain(|field| !left_out(field.key.name));
        Some(file)
    }

    /// Finds and validates the single `scenario` node of a KDL file.
    fn kdl_root(&mut self, entries: Vec<TreeEntry>, file: u32) -> Option<ScenarioBlock> {
        let mut found: Option<TreeEntry> = None;
        for entry in entries {
            if entry.key.starts_with("x-") {
                continue;
            }
            if entry.key != "scenario" {
                let help = match did_you_mean(&entry.key, ["scenario"]) {
                    Some(help) => help,
                    None if ROOT.key(&entry.key, false).is_some() => {
                        format!("move `{}` into the braces of `scenario`", entry.key)
                    }
                    None => {
                        "put all settings inside one `scenario \"name\" schema=1 { ... }`".into()
                    }
                };
                self.diags.push(
                    Diag::error(
                        codes::UNKNOWN_KEY,
                        format!("`{}` is outside the `scenario` block", entry.key),
                    )
                    .label(entry.key_span, "unexpected here")
                    .help(help),
                );
            } else if let Some(first) = &found {
                self.diags.push(
                    Diag::error(codes::SEVERAL_SCENARIOS, "the file has a second scenario")
                        .label(entry.key_span, "second scenario")
                        .label(first.key_span, "first scenario")
                        .help("move it to its own file, or use `matrix` for variants"),
                );
            } else {
                found = Some(entry);
            }
        }
        let Some(entry) = found else {
            if !self.diags.has_errors() {
                self.diags.push(
                    Diag::error(codes::NO_SCENARIO, "the file has no scenario")
                        .label(Span::new(file, 0, 0), "expected a `scenario` block")
                        .help("write `scenario \"name\" schema=1 { node \"n1\" }`"),
                );
            }
            return None;
        };
        let RawValue::Node(args, inner) = &entry.value.raw else {
            return None;
        };
        Some(
            BlockValidator {
                language: ScenarioSyntax::Kdl,
                diags: &mut self.diags,
            }
            .block(&ROOT, args, inner, entry.value.span),
        )
    }

    fn check_schema(&mut self, block: &ScenarioBlock) {
        let Some(field) = block.field("schema") else {
            return;
        };
        if let FieldValue::Int(version) = field.value.value
            && version > SCHEMA
        {
            self.diags.push(
                Diag::error(
                    codes::SCHEMA_TOO_NEW,
                    format!(
                        "the file uses version {version} of the scenario language, but this \
                         chaosrun supports version {SCHEMA}"
                    ),
                )
                .label(field.value.span, "unsupported version")
                .help(format!(
                    "update chaosrun, or set `schema` to {SCHEMA} if the file uses no newer \
                     features"
                )),
            );
        }
    }
}
