//! The mapping from a crate's files to its modules. Inline modules are not included.

use std::path::Path;

use crate::sources::{File, Sources};
use crate::tokens::{Tree, attribute, is_for_tests};

/// A module that has its own file.
pub struct Module<'a> {
    pub file: &'a File,
    /// The module path from the crate root; empty for the root.
    pub path: Vec<&'a str>,
    /// Whether it is compiled for tests only.
    pub test: bool,
}

/// Returns the modules of the crate whose root is in `dir`.
pub fn of_crate<'a>(sources: &'a Sources, dir: &'a str) -> Vec<Module<'a>> {
    let module = |file: &'a File| {
        let inside = Path::new(&file.path)
            .strip_prefix(dir)
            .expect("the file is in the directory");
        let names = inside
            .to_str()
            .expect("the path is UTF-8")
            .trim_end_matches(".rs");
        let mut path: Vec<_> = names.split('/').collect();
        if path
            .last()
            .is_some_and(|name| ["mod", "lib", "main"].contains(name))
        {
            path.pop();
        }
        Module {
            file,
            path,
            test: file.is_test(),
        }
    };
    let mut modules: Vec<_> = sources.rust_in(dir).map(module).collect();
    let mut for_tests = Vec::new();
    for module in &modules {
        for name in declared_for_tests(&module.file.code) {
            for_tests.push([&module.path[..], &[name]].concat());
        }
    }
    for module in &mut modules {
        module.test |= for_tests.iter().any(|path| module.path.starts_with(path));
    }
    modules
}

/// Returns the names in `#[cfg(test)] mod name;` declarations.
fn declared_for_tests(code: &[Tree]) -> Vec<&str> {
    let declared = (0..code.len()).filter_map(|at| {
        let mut rest = &code[at..];
        attribute(rest).filter(|attribute| is_for_tests(attribute))?;
        while attribute(rest).is_some() {
            rest = &rest[2..];
        }
        let at = rest.iter().take(3).position(|tree| tree.is_word("mod"))?;
        match &rest[at + 1..] {
            [Tree::Word(name, _), Tree::Punct(';'), ..] => Some(name.as_str()),
            _ => None,
        }
    });
    declared.collect()
}

#[test]
fn test_modules_are_recognized_by_name_and_by_cfg() {
    let sources = Sources::sample(&[
        (
            "a/src/lib.rs",
            "mod b; #[cfg(test)] #[allow(x)] pub(crate) mod c;",
        ),
        (
            "a/src/b/mod.rs",
            "#[cfg(test)] mod d; mod e; #[cfg(test)] mod f { }",
        ),
        ("a/src/b/d.rs", ""),
        ("a/src/b/e.rs", ""),
        ("a/src/b/tests.rs", ""),
        ("a/src/c.rs", ""),
        ("a/src/c/g.rs", ""),
    ]);
    let modules = of_crate(&sources, "a/src");
    let found: Vec<_> = modules
        .iter()
        .map(|module| (module.path.join("::"), module.test))
        .collect();
    let found: Vec<_> = found
        .iter()
        .map(|(path, test)| (path.as_str(), *test))
        .collect();
    let known = [
        ("", false),
        ("b", false),
        ("b::d", true),
        ("b::e", false),
        ("b::tests", true),
        ("c", true),
        ("c::g", true),
    ];
    assert_eq!(found, known);
}
