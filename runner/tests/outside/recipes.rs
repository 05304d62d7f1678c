//! Validation of the recipes in docs/CI.md against the schemas of the CI systems.

use std::fs;
use std::path::Path;
use std::process::Command;

use chaosrun_test_support::ScratchDir;

use crate::outside::python;

#[test]
#[ignore = "merge: needs Python"]
fn the_recipes_and_the_action_are_valid_to_the_schemas_of_the_ci_systems() {
    let package = python::package("check-jsonschema==0.40.0");
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(project.join("docs/CI.md")).unwrap();
    let recipes = page.split("```yaml\n").skip(1);
    let mut recipes: Vec<String> = recipes
        .map(|recipe| recipe.split("```").next().unwrap().to_owned())
        .collect();
    recipes.push(fs::read_to_string(project.join(".github/actions/run/action.yml")).unwrap());
    let schemas = [
        "github-workflows",
        "github-workflows",
        "gitlab-ci",
        "buildkite",
        "github-actions",
    ];
    assert_eq!(recipes.len(), schemas.len());
    let dir = ScratchDir::new();
    let file = dir.path().join("recipe.yml");
    for (recipe, schema) in recipes.iter().zip(schemas) {
        let check = |recipe: &str| {
            fs::write(&file, recipe).unwrap();
            let mut check = Command::new("python3");
            check
                .env("PYTHONPATH", &package)
                .args(["-m", "check_jsonschema", "--builtin-schema"]);
            let output = check
                .arg(format!("vendor.{schema}"))
                .arg(&file)
                .output()
                .unwrap();
            (
                output.status.code(),
                String::from_utf8_lossy(&output.stdout).into_owned(),
            )
        };
        let (code, printed) = check(recipe);
        assert_eq!(code, Some(0), "{printed}\n{recipe}");
        // Control: every schema rejects this document.
        assert_eq!(check("jobs: 5\nruns: 5\nsteps: 5\n").0, Some(1), "{schema}");
    }
}
