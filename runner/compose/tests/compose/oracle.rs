//! Compares the reader with `docker-compose config`.
//!
//! `DOCKER_COMPOSE` names the program, and `COMPOSE_ORACLE_FILES` lists more files, separated by colons.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use chaosrun_compose::{Declaration, DeclarationValue};
use serde_json::Value;

use crate::{OverlayHost, arguments, fixture, render};

const VARIABLES: [(&str, &str); 1] = [("HOME", "/nonexistent")];

fn resolve(file: &Path) -> Result<String, String> {
    let mut command =
        Command::new(std::env::var_os("DOCKER_COMPOSE").unwrap_or("docker-compose".into()));
    command
        .env_clear()
        .envs(VARIABLES)
        .env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.current_dir(file.parent().unwrap());
    // Compose only adds the override file if it finds the main file itself.
    if !["compose", "docker-compose"].contains(&file.file_stem().unwrap().to_str().unwrap()) {
        command.arg("-f").arg(file);
    }
    let output = command
        .args(["config", "--format", "json"])
        .output()
        .expect("docker-compose is installed");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

fn resolve_paths(host: &OverlayHost, declarations: &mut [Declaration]) {
    for declaration in declarations {
        if ["from", "build-image", "dockerfile"].contains(&declaration.key.as_str()) {
            let file = &host.files[declaration.span.file as usize - 1].0;
            let path = file.with_file_name(&arguments(declaration)[0]);
            let (real, rest) = path
                .ancestors()
                .find_map(|base| Some((base.canonicalize().ok()?, path.strip_prefix(base).ok()?)))
                .unwrap();
            declaration.args = vec![DeclarationValue::Text(
                real.join(rest).display().to_string(),
            )];
        }
        resolve_paths(host, &mut declaration.children);
    }
}

/// Compares commands and environments with the JSON directly, without our reader in between.
fn compare_guest(guest: &Declaration, service: &Value) {
    let children = |key: &'static str| guest.children.iter().filter(move |child| child.key == key);
    let ours: Vec<_> = children("command")
        .chain(children("args"))
        .flat_map(arguments)
        .collect();
    let theirs = ["entrypoint", "command"]
        .into_iter()
        .filter_map(|key| service[key].as_array())
        .flatten();
    assert_eq!(ours, Vec::from_iter(theirs.filter_map(Value::as_str)));
    let ours = children("env")
        .flat_map(|env| &env.children)
        .map(|entry| (&entry.key, arguments(entry).concat()));
    let theirs = service["environment"].as_object().into_iter().flatten();
    let theirs = theirs.filter_map(|(name, value)| Some((name, value.as_str()?.to_owned())));
    assert_eq!(BTreeMap::from_iter(ours), BTreeMap::from_iter(theirs));
}

/// The oracle prints a Compose file with everything resolved, which must translate like the original.
fn compare(file: &Path) {
    let mut host = OverlayHost {
        variables: VARIABLES.into(),
        ..Default::default()
    };
    let mut ours = host.load(file);
    println!("{}", file.display());
    for problem in &ours.problems {
        println!(
            "  {}: {}",
            if problem.is_error { "error" } else { "warning" },
            problem.message
        );
    }
    let json = resolve(file).expect("the oracle accepts the file");
    assert!(!ours.declarations.is_empty(), "the file is refused");

    let mut model: Value = serde_json::from_str(&json).unwrap();
    let active = model["services"].clone();
    for service in model["services"].as_object_mut().unwrap().values_mut() {
        // The oracle omits inactive services, but not optional dependencies on them.
        if let Some(dependencies) = service["depends_on"].as_object_mut() {
            dependencies.retain(|name, _| active.get(name).is_some());
        }
    }
    let resolved = file.with_file_name("resolved.json");
    host.overlay.insert(resolved.clone(), model.to_string());
    let mut theirs = host.load(&resolved);
    resolve_paths(&host, &mut ours.declarations);
    resolve_paths(&host, &mut theirs.declarations);
    assert_eq!(ours.name, theirs.name);
    assert_eq!(
        ours.declarations.len(),
        theirs.declarations.len(),
        "{:?}",
        theirs.problems
    );
    for (ours, theirs) in ours.declarations.iter().zip(&theirs.declarations) {
        assert_eq!(render(ours), render(theirs));
    }
    let model: Value = serde_json::from_str(&json.replace("$$", "$")).unwrap();
    for (guest, service) in ours
        .declarations
        .iter()
        .zip(model["services"].as_object().unwrap().values())
    {
        compare_guest(guest, service);
    }
}

#[test]
#[ignore = "needs docker-compose"]
fn files_resolve_as_in_docker_compose() {
    let mut files = vec![
        fixture("syntax/compose.yaml"),
        fixture("merge/compose.yaml"),
    ];
    files.extend(
        std::env::var_os("COMPOSE_ORACLE_FILES")
            .iter()
            .flat_map(std::env::split_paths),
    );
    files.retain(|file| std::panic::catch_unwind(|| compare(file)).is_err());
    assert!(files.is_empty(), "these files differ: {files:?}");
}
