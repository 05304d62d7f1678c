//! Finds the programs that shell commands use, by looking each word up on the host.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use chaosrun_simulator::run::outside_changes::host_files::HOST_FILES_VARIABLE;

use super::root::{StagedRoot, start_of};
use super::words::{self, SEPARATORS, ShellWord, quoted};
use super::{CrashTestError, ProgramSource, host_files, node, python, runtimes, stubs, versions};

/// The directory of links to the programs that were found in the host's `PATH`.
const LINKS: &str = "/chaosrun-bin";
const SCRIPT_EXTENSIONS: [&str; 14] = [
    "sh", "bash", "py", "pl", "rb", "js", "mjs", "cjs", "ts", "lua", "php", "sql", "jar", "java",
];
const MAX_SCRIPT_BYTES: u64 = 1 << 20;

/// What a scenario needs to know about the copied files.
pub(super) struct StagedPrograms {
    pub env: BTreeMap<String, String>,
    /// The files to add to packages or an image.
    pub own_files: BTreeSet<String>,
    pub mount: &'static str,
    pub bytes: u64,
    /// The packages under test, each with its version.
    pub versions: BTreeSet<String>,
}

pub(super) struct ProgramCollector {
    root: StagedRoot,
    /// Whether programs are looked up in the host's `PATH`.
    uses_host: bool,
    /// The directories in which an absolute path names a file of the packages or the image.
    guest_dirs: &'static [&'static str],
    env: BTreeMap<String, String>,
    own_files: BTreeSet<PathBuf>,
    /// Those of them that a shell reads with `.` or `source`.
    sourced: BTreeSet<PathBuf>,
    /// Whether a command tells Java where its classes are.
    has_class_path: bool,
    /// The relative names in commands that have become paths of the host.
    replaced: BTreeSet<String>,
    /// The words that have been looked up, and the scripts that have been read.
    seen: BTreeSet<String>,
    /// The names of the Python interpreters, with their paths on the host.
    interpreters: BTreeMap<String, PathBuf>,
    /// The scripts that run with Python or Node.js, whether they are the user's or installed.
    python_scripts: Vec<PathBuf>,
    node_scripts: Vec<PathBuf>,
    /// The programs that were found in `PATH`, except for the shell.
    found: Vec<PathBuf>,
    versions: BTreeSet<String>,
}

pub(super) fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension()
        .is_some_and(|own| extensions.iter().any(|extension| own == *extension))
}

pub(super) fn is_script_name(path: &Path) -> bool {
    has_extension(path, &SCRIPT_EXTENSIONS)
}

fn find_in_path(name: &str) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH")?;
    let paths = std::env::split_paths(&directories).map(|directory| directory.join(name));
    paths
        .filter(|path| path.is_absolute())
        .find(|path| is_executable(path))
}

/// The absolute path of a program or script that a word names. Any other file is probably one of the store's,
/// left from a run on the host.
fn own_program(word: &str) -> Option<PathBuf> {
    let path = Path::new(word);
    let is_script = path.is_file() && is_script_name(path);
    (is_script || word.contains('/') && is_executable(path)).then(|| absolute(path).ok())?
}

/// The files that a word may name through `$0`: its longest end that exists beside the script.
fn neighbors_named(script: &Path, word: &str) -> Vec<PathBuf> {
    let directory = glob::Pattern::escape(&script.with_file_name("").to_string_lossy());
    let files = |end: &str| match end.ends_with("*.sh") || end.ends_with("*.bash") {
        true => Vec::from_iter(
            glob::glob(&format!("{directory}{end}"))
                .into_iter()
                .flatten()
                .flatten(),
        ),
        false => vec![script.with_file_name(end)],
    };
    let starts = word.match_indices('/').map(|(at, _)| at + 1);
    let ends = word
        .contains('/')
        .then_some(0)
        .into_iter()
        .chain(starts)
        .map(|at| &word[at..]);
    ends.filter(|end| !end.starts_with('/'))
        .map(|end| Vec::from_iter(files(end).into_iter().filter(|it| it.is_file())))
        .find(|files| !files.is_empty())
        .unwrap_or_default()
}

/// An absolute path without `..`. Links after the last `..` stay, since a program may depend on its name.
fn absolute(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        resolved.push(component);
        if component == Component::ParentDir {
            resolved = resolved.canonicalize()?;
        }
    }
    Ok(resolved)
}

impl ProgramCollector {
    pub fn new(
        root: &Path,
        source: &ProgramSource,
        env: &[(String, String)],
    ) -> Result<Self, CrashTestError> {
        let uses_host = matches!(source, ProgramSource::Host);
        let mut collector = Self {
            root: StagedRoot::new(root)?,
            uses_host,
            guest_dirs: match source {
                ProgramSource::Host => &[],
                ProgramSource::Packages(_) => &["/bin", "/etc", "/lib", "/lib64", "/sbin", "/usr"],
                ProgramSource::Image(_) => &["/"],
            },
            env: env.iter().cloned().collect(),
            own_files: BTreeSet::new(),
            sourced: BTreeSet::new(),
            has_class_path: false,
            replaced: BTreeSet::new(),
            seen: BTreeSet::new(),
            interpreters: BTreeMap::new(),
            python_scripts: Vec::new(),
            node_scripts: Vec::new(),
            found: Vec::new(),
            versions: BTreeSet::new(),
        };
        if uses_host {
            collector.add_program(Path::new("/bin/sh"), false)?;
            collector.add_name("sh")?;
            collector.found.clear();
        }
        Ok(collector)
    }

    /// Adds a file or directory that the user has named.
    pub fn add_file(&mut self, path: &Path) -> Result<(), CrashTestError> {
        let path = path
            .metadata()
            .and_then(|_| absolute(path))
            .map_err(CrashTestError::at(path))?;
        self.own_files.insert(path.clone());
        self.add_program(&path, true)
    }

    /// Adds a program from `PATH`, and the one in `/usr/bin` that has the same name.
    pub fn add_helper(&mut self, name: &str) -> Result<(), CrashTestError> {
        if !self.uses_host || name.contains('/') || find_in_path(name).is_none() {
            return Err(CrashTestError::Usage {
                problem: format!("`--program` cannot copy `{name}` from the host's `PATH`"),
                help: "use `--file` for a path, and add a package to `--packages`",
            });
        }
        self.add_name(name)?;
        self.add_program(&Path::new("/usr/bin").join(name), false)
    }

    /// Adds a file that a shell reads, whatever its name and mode are. Returns its path.
    fn add_sourced(&mut self, path: &Path) -> Result<String, CrashTestError> {
        let path = absolute(path).map_err(CrashTestError::at(path))?;
        self.sourced.insert(path.clone());
        self.add_file(&path)?;
        Ok(path.to_string_lossy().into_owned())
    }

    /// Adds the archives and classes of Java's class path, and returns it with absolute paths.
    fn add_class_path(&mut self, list: &str) -> Result<String, CrashTestError> {
        self.has_class_path = true;
        let mut entries = Vec::new();
        for entry in list.split(':') {
            let place = Path::new(entry.strip_suffix('*').unwrap_or(entry));
            let Some(path) = absolute(place)
                .ok()
                .filter(|it| it.exists() && self.is_on_host(entry))
            else {
                entries.push(entry.to_owned());
                continue;
            };
            self.root.add(&path, &runtimes::is_no_class)?;
            let wildcard = if entry.ends_with('*') { "/*" } else { "" };
            entries.push(format!("{}{wildcard}", path.display()));
            self.own_files.insert(path);
        }
        Ok(entries.join(":"))
    }

    /// Adds what a command needs. Returns it with absolute paths, because it runs in the data directory.
    pub fn add_command(&mut self, command: &str) -> Result<String, CrashTestError> {
        self.add_words(command, |_| true)
    }

    fn add_words(
        &mut self,
        command: &str,
        is_wanted: fn(&ShellWord<'_>) -> bool,
    ) -> Result<String, CrashTestError> {
        let mut rewritten = String::new();
        for word in words::split(command, |text| Path::new(text).is_file()) {
            rewritten += word.gap;
            let name = &*word.name;
            let path = match Path::new(name) {
                _ if !is_wanted(&word) => None,
                _ if word.is_class_path() => {
                    // It may be a variable, which quotes would keep from expanding.
                    Some(self.add_class_path(name)?).filter(|list| list != name)
                }
                file if word.is_sourced()
                    && file.is_file()
                    && !file.starts_with("/etc")
                    && self.is_on_host(name) =>
                {
                    Some(self.add_sourced(file)?)
                }
                _ => self.add_word(name)?,
            };
            match path {
                Some(path) if !name.starts_with('/') => {
                    rewritten += &quoted(&path, &rewritten);
                    if !word.is_class_path() {
                        self.replaced.extend(host_files::data_name(name));
                    }
                }
                _ => rewritten += word.text,
            }
        }
        Ok(rewritten)
    }

    /// Adds an adapter, and returns its command line.
    pub fn add_adapter(&mut self, command: &str) -> Result<Vec<String>, CrashTestError> {
        let usage = |problem, help| CrashTestError::Usage { problem, help };
        let words = if Path::new(command).is_file() {
            Some(vec![command.to_owned()])
        } else {
            shlex::split(command)
        };
        let mut words = words.filter(|words| !words.is_empty()).ok_or_else(|| {
            usage(
                format!("`{command}` is not a command line"),
                "write a path, followed by any arguments",
            )
        })?;
        if Path::new(&words[0]).is_file() && !words[0].contains('/') {
            words[0].insert_str(0, "./");
        }
        if has_extension(Path::new(&words[0]), &["py"])
            && !start_of(Path::new(&words[0]), 2).starts_with(b"#!")
        {
            words.insert(0, "python3".to_owned());
        }
        let is_own = words[0].contains('/') && self.is_on_host(&words[0]);
        if is_own && !is_executable(Path::new(&words[0]))
            || !is_own && self.uses_host && find_in_path(&words[0]).is_none()
        {
            let problem = format!("the adapter `{}` is not an executable file", words[0]);
            return Err(usage(
                problem,
                "build it first, or make it executable with `chmod +x`",
            ));
        }
        let mut is_class_path = false;
        for (index, word) in words.iter_mut().enumerate() {
            if std::mem::replace(&mut is_class_path, words::precedes_class_path(word)) {
                *word = self.add_class_path(word)?;
            } else if let Some(path) = self.add_word(word)? {
                if index > 0 {
                    self.replaced.extend(host_files::data_name(word));
                }
                *word = path;
            }
        }
        Ok(words)
    }

    /// Notes that the programs so far are those under test.
    pub fn note_versions(&mut self) {
        self.versions.extend(
            self.found
                .iter()
                .filter_map(|program| versions::package_of(program)),
        );
        self.versions.extend(
            self.own_files
                .iter()
                .filter_map(|it| versions::crates_of(it))
                .flatten(),
        );
    }

    fn is_on_host(&self, path: &str) -> bool {
        !self
            .guest_dirs
            .iter()
            .any(|dir| Path::new(path).starts_with(dir))
    }

    /// Adds the program that a word of the user's may name. Returns its path, if the word is one.
    fn add_word(&mut self, word: &str) -> Result<Option<String>, CrashTestError> {
        self.has_class_path |= word == "-jar";
        let program = if self.is_on_host(word) {
            own_program(word)
        } else {
            None
        };
        match program {
            // That of a virtual environment is often named by its path.
            Some(path)
                if self.uses_host
                    && word.rsplit('/').next().is_some_and(python::is_interpreter) =>
            {
                let name = path.to_string_lossy().into_owned();
                self.interpreters.insert(name.clone(), path);
                Ok(Some(name))
            }
            Some(path) => self
                .add_file(&path)
                .map(|()| Some(path.to_string_lossy().into_owned())),
            None => self.add_name(word).map(|()| None),
        }
    }

    fn add_name(&mut self, name: &str) -> Result<(), CrashTestError> {
        let is_new = self.uses_host && !name.contains('/') && self.seen.insert(name.to_owned());
        let Some(path) = is_new.then(|| find_in_path(name)).flatten() else {
            return Ok(());
        };
        if python::is_interpreter(name) {
            self.interpreters.insert(name.to_owned(), path);
            return Ok(());
        }
        self.link(name, &path)?;
        self.found.push(path.clone());
        self.add_program(&path, false)
    }

    fn link(&mut self, name: &str, target: &Path) -> Result<(), CrashTestError> {
        let directory = self.root.place(Path::new(LINKS));
        let linked =
            fs::create_dir_all(&directory).and_then(|()| symlink(target, directory.join(name)));
        linked.map_err(CrashTestError::at(&directory))
    }

    /// Adds a program with its interpreter and its data. Only the user's own scripts are searched for words,
    /// because those of the system mention half of it.
    fn add_program(&mut self, path: &Path, is_own: bool) -> Result<(), CrashTestError> {
        self.root.add(path, &|_| false)?;
        if !self.seen.insert(path.to_string_lossy().into_owned()) || !path.is_file() {
            return Ok(());
        }
        let real = path.canonicalize().map_err(CrashTestError::at(path))?;
        if let (Some(name), Some(prefix)) = (
            real.file_name(),
            real.parent().filter(|it| it.ends_with("bin")),
        ) {
            for (place, suffix) in ["lib", "libexec", "share"]
                .into_iter()
                .flat_map(|it| [(it, ""), (it, "-core")])
            {
                let data = prefix
                    .with_file_name(place)
                    .join(format!("{}{suffix}", name.display()));
                self.root.add(&data, &|_| false)?;
            }
        }
        if self.uses_host && start_of(&real, 4) == b"\x7fELF" {
            runtimes::add(&mut self.root, &real)?;
        }
        let start = String::from_utf8_lossy(&start_of(path, 256)).into_owned();
        // pip starts a script with a shell if the path of its interpreter is long.
        let names = |language| {
            start.starts_with("#!") && start.lines().take(2).any(|it| it.contains(language))
        };
        if has_extension(path, &["py"]) || names("python") {
            self.python_scripts.push(path.to_owned());
        } else if has_extension(path, &node::EXTENSIONS) || names("node") {
            self.node_scripts.push(path.to_owned());
        }
        for (language, extensions) in [
            ("perl", &["pl", "pm"][..]),
            ("ruby", &["rb"]),
            ("python", &["py"]),
        ] {
            if is_own && (has_extension(path, extensions) || names(language)) {
                for module in runtimes::neighbors(path, extensions) {
                    self.root.add(&module, &|_| false)?;
                    self.own_files.insert(module);
                }
            }
        }
        let is_shell = has_extension(path, &["sh", "bash"]) || self.sourced.contains(path);
        match is_shell || start.starts_with("#!") {
            true => self.add_script(path, &real, (is_own, is_shell)),
            false => Ok(()),
        }
    }

    /// Adds a script's interpreter, and what the words of the user's shell scripts name.
    fn add_script(
        &mut self,
        path: &Path,
        real: &Path,
        (is_own, is_shell): (bool, bool),
    ) -> Result<(), CrashTestError> {
        let text = String::from_utf8_lossy(&start_of(path, MAX_SCRIPT_BYTES)).into_owned();
        let first = text
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("#!"))
            .unwrap_or_default();
        let searches =
            is_own && (is_shell || first.trim_end().ends_with("sh") || first.contains("sh -"));
        let lines = text
            .lines()
            .filter(|line| searches && !line.trim_start().starts_with('#'));
        let is_file = |text: &str| !neighbors_named(path, text).is_empty();
        for found in lines
            .chain([first])
            .flat_map(|line| words::split(line, is_file))
        {
            let word = &*found.name;
            let name = word.rsplit('/').next().unwrap_or_default();
            let mut neighbors = if searches {
                neighbors_named(path, word)
            } else {
                Vec::new()
            };
            neighbors.retain(|it| {
                found.is_in_source_command || own_program(&it.to_string_lossy()).is_some()
            });
            if !neighbors.is_empty() {
                for neighbor in neighbors {
                    match found.is_in_source_command {
                        true => drop(self.add_sourced(&neighbor)?),
                        false => self.add_file(&neighbor)?,
                    }
                }
            } else if !word.starts_with('/') || !self.uses_host || !is_executable(Path::new(word)) {
                self.add_name(word)?;
            } else if python::is_interpreter(name) {
                self.interpreters.insert(word.to_owned(), word.into());
            } else {
                self.add_program(Path::new(word), false)?;
            }
        }
        if searches {
            self.resolve_in_script(real, &text)?;
        }
        Ok(())
    }

    /// Makes the paths of executables absolute in the copy of a shell script, unless it changes directory.
    fn resolve_in_script(&mut self, script: &Path, text: &str) -> Result<(), CrashTestError> {
        let is_code = |line: &&str| !line.trim_start().starts_with('#');
        let mut all_words = text
            .lines()
            .filter(is_code)
            .flat_map(|line| line.split(|it| SEPARATORS.contains(it)));
        let is_whole = start_of(script, MAX_SCRIPT_BYTES + 1) == text.as_bytes();
        if !is_whole || all_words.any(|word| ["cd", "pushd"].contains(&word)) {
            return Ok(());
        }
        // A name such as `dump.sql` may be data, which must stay on the tested disk.
        let is_program = |word: &ShellWord<'_>| {
            word.is_sourced()
                || word.is_class_path()
                || word.name.find('/') > Some(0) && is_executable(Path::new(&word.name))
        };
        let mut resolved = String::new();
        for line in text.split_inclusive('\n') {
            match is_code(&line) {
                true => resolved += &self.add_words(line, is_program)?,
                false => resolved += line,
            }
        }
        if resolved == text {
            return Ok(());
        }
        // The copy may be read-only.
        let copy = self.root.place(script);
        fs::remove_file(&copy)
            .and_then(|()| fs::write(&copy, resolved))
            .and_then(|()| fs::set_permissions(&copy, script.metadata()?.permissions()))
            .map_err(CrashTestError::at(&copy))
    }

    /// Completes a root of the host's programs, and returns its variables.
    fn add_system_files(
        &mut self,
        home: &str,
    ) -> Result<Vec<(&'static str, String)>, CrashTestError> {
        let mut variables = vec![("PATH", format!("{LINKS}:/usr/local/bin:/usr/bin:/bin"))];
        for name in runtimes::VARIABLES.into_iter().chain(["LD_LIBRARY_PATH"]) {
            variables.extend(std::env::var(name).map(|value| (name, value)));
        }
        if self.seen.contains("java") && !self.has_class_path {
            let list = std::env::var("CLASSPATH").unwrap_or_else(|_| ".".to_owned());
            variables.push(("CLASSPATH", self.add_class_path(&list)?));
        }
        // The names of a program's imports are near its start.
        let imports_iconv = |file: &PathBuf| {
            memchr::memmem::find(&start_of(file, 1 << 20), b"\0iconv_open\0").is_some()
        };
        self.root
            .add_libraries(self.own_files.iter().any(imports_iconv))?;
        stubs::add(&self.root).map_err(CrashTestError::at(Path::new(stubs::STUB)))?;
        let etc = self.root.place(Path::new("/etc"));
        for (name, text) in [
            ("passwd", &*format!("root:x:0:0:root:{home}:/bin/sh\n")),
            ("group", "root:x:0:\n"),
            ("hosts", "127.0.0.1 localhost store\n"),
        ] {
            fs::create_dir_all(&etc)
                .and_then(|()| fs::write(etc.join(name), text))
                .map_err(CrashTestError::at(&etc))?;
        }
        Ok(variables)
    }

    pub fn finish(mut self) -> Result<StagedPrograms, CrashTestError> {
        let mut defaults = BTreeMap::new();
        if !self.replaced.is_empty() {
            let here = absolute(Path::new(".")).map_err(CrashTestError::at(Path::new(".")))?;
            let here = here.to_string_lossy();
            let words = [&*here]
                .into_iter()
                .chain(self.replaced.iter().map(String::as_str));
            defaults.insert(
                HOST_FILES_VARIABLE,
                shlex::try_join(words).unwrap_or_default(),
            );
        }
        for (name, path) in std::mem::take(&mut self.interpreters) {
            let found = python::add(&mut self.root, &path, &self.python_scripts)?;
            self.versions.extend(found.versions);
            if !name.starts_with('/') {
                self.link(&name, &found.executable)?;
            }
            defaults.insert("PYTHONPATH", found.path.join(":"));
        }
        let earlier = BTreeSet::from_iter(self.root.paths().map(Path::to_owned));
        self.versions.extend(node::add(
            &mut self.root,
            std::mem::take(&mut self.node_scripts),
        )?);
        let modules = self.root.paths().filter(|path| !earlier.contains(*path));
        self.own_files.extend(modules.map(|path| {
            // Packages may be links to their neighbors.
            let outermost = path
                .ancestors()
                .filter(|it| it.ends_with("node_modules"))
                .last();
            outermost.unwrap_or(path).to_owned()
        }));
        // A disk for the home directory gets a copy of its files, which may be a whole interpreter.
        let home = if self.root.place(Path::new("/root")).exists() {
            "/root-home"
        } else {
            "/root"
        };
        defaults.insert("HOME", home.to_owned());
        if self.uses_host {
            defaults.extend(self.add_system_files(home)?);
        }
        let mut env = BTreeMap::from_iter(
            defaults
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value)),
        );
        env.extend(self.env);
        let own_files = if self.uses_host {
            BTreeSet::new()
        } else {
            self.own_files
                .iter()
                .map(|path| path.to_string_lossy().into_owned())
                .collect()
        };
        Ok(StagedPrograms {
            env,
            own_files,
            mount: if self.root.place(Path::new("/data")).exists() {
                "/chaosrun-data"
            } else {
                "/data"
            },
            bytes: self.root.bytes,
            versions: self.versions,
        })
    }
}
