//! Scenarios and compose files.

use std::path::Path;

use chaosrun_language::plan::lock::ScenarioLock;
use chaosrun_language::plan::{NameOnlyResolver, Plan, compile_all};
use chaosrun_language::scenario::diag::{DiagFormat, render};
use chaosrun_language::scenario::fuzz::{fuzz_kdl, fuzz_toml};
use chaosrun_language::scenario::print::print;
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_language::scenario::{LoadedFile, load_text};

use super::{FuzzResult, SEPARATOR, split_parts};

macro_rules! reference_examples {
    ($($name:literal),*) => {
        &[$(include_str!(concat!("../../../language/tests/reference/", $name, ".kdl"))),*]
    };
}

/// Scenarios with every kind of fault and property.
pub const RUN_EXAMPLES: &[&str] = reference_examples!(
    "faults",
    "faults-disk",
    "faults-network",
    "faults-node",
    "faults-operation",
    "faults-other",
    "faults-process",
    "properties",
    "explore",
    "link"
);
const OTHER_EXAMPLES: &[&str] = reference_examples!(
    "clock", "disk", "guest", "matrix", "network", "node", "run", "workload"
);

fn load(text: &str, syntax: ScenarioSyntax) -> LoadedFile {
    load_text(text, syntax, "fuzz", Path::new("/nonexistent"))
}

/// Compiles the first variant, whose plan must be one that a recording may contain.
fn compile(mut loaded: LoadedFile) -> FuzzResult<Plan> {
    loaded.scenarios.truncate(1);
    let compiled = compile_all(&mut loaded, &NameOnlyResolver).pop();
    let format = DiagFormat::Graphical {
        color: false,
        width: 80,
    };
    let plan = compiled
        .ok_or(render(&loaded.sources, &loaded.diags.into_sorted(), format))?
        .plan;
    plan.validate().expect("a compiled plan is valid");
    Ok(plan)
}

pub fn plan_of(kdl: &str) -> Plan {
    compile(load(kdl, ScenarioSyntax::Kdl)).expect("the sample compiles")
}

pub fn kdl(input: &[u8]) -> FuzzResult {
    fuzz_kdl(input);
    compile(load(str::from_utf8(input)?, ScenarioSyntax::Kdl)).map(drop)
}

pub fn toml(input: &[u8]) -> FuzzResult {
    fuzz_toml(input);
    compile(load(str::from_utf8(input)?, ScenarioSyntax::Toml)).map(drop)
}

pub fn kdl_seeds() -> Vec<Vec<u8>> {
    RUN_EXAMPLES
        .iter()
        .chain(OTHER_EXAMPLES)
        .map(|text| Vec::from(*text))
        .collect()
}

pub fn toml_seeds() -> Vec<Vec<u8>> {
    let convert = |text: &&str| {
        print(
            &load(text, ScenarioSyntax::Kdl).scenarios[0].body,
            ScenarioSyntax::Toml,
        )
        .into()
    };
    RUN_EXAMPLES
        .iter()
        .chain(OTHER_EXAMPLES)
        .map(convert)
        .collect()
}

/// The input's parts are a compose file, its `.env` and its override.
pub fn compose(input: &[u8]) -> FuzzResult {
    let dir = tempfile::tempdir()?;
    let paths = ["compose.yaml", ".env", "compose.override.yaml"].map(|name| dir.path().join(name));
    for (path, content) in paths.iter().zip(split_parts(input)) {
        std::fs::write(path, content)?;
    }
    compile(chaosrun_language::scenario::load(&paths[0])).map(drop)
}

const STACK: &str = r#"name: shop
x-base: &base
  image: app:1
  restart: on-failure:3
  environment: {MODE: "${MODE:-a${B:+b}}", N: 0x10}
services:
  db:
    <<: *base
    command: sh -c 'exec db "$$MODE"'
    mem_limit: 0.5g
    cpus: 1.5
    user: "7:8"
    stop_grace_period: 1m30s
    tmpfs: ["/tmp:size=1m"]
    volumes: ["data:/data", "./.env:/etc/env:ro"]
    healthcheck: {test: [CMD, "true"], interval: 1s, timeout: 500ms, retries: 3}
    networks: {lan: {aliases: [store], ipv4_address: 10.1.0.5}}
  web:
    extends: {service: base}
    env_file: .env
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2}
    ports: ["80-81:80-81/tcp"]
    networks: [lan]
    volumes: [{type: volume, source: data, target: /data}]
    configs: [{source: motd, target: /etc/motd, mode: 0440}]
  base: {image: app:1, profiles: [never], entrypoint: [web]}
networks: {lan: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}
volumes: {data: }
configs:
  motd:
    content: |
      hello
"#;
const VARIABLES: &str = "# note\nexport B='x'\nC=\"${B}\\n\" # note\n";
const OVERRIDE: &str = "services:\n  web:\n    profiles: !reset []\n    command: !override [a]\n";

pub fn compose_seeds() -> Vec<Vec<u8>> {
    vec![
        [STACK, VARIABLES, OVERRIDE]
            .map(str::as_bytes)
            .join(SEPARATOR),
        b"services:\n  a:\n    image: app:1\n".to_vec(),
    ]
}

/// A lock that is accepted must be written and read back unchanged.
pub(super) fn lock(input: &[u8]) -> FuzzResult {
    let lock = ScenarioLock::parse(std::str::from_utf8(input)?)?;
    assert_eq!(ScenarioLock::parse(&lock.to_string()), Ok(lock));
    Ok(())
}

pub(super) fn lock_seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../tests/golden/inputs/workload.kdl.lock").to_vec()]
}
