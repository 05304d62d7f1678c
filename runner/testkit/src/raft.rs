//! A fault-free Raft cluster for benchmarks.

use std::path::Path;

use chaosrun_artifact::node_image::node_images;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore, HostFiles};
use chaosrun_language::plan::{CompiledPlan, compile_all};
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_simulator::run::cluster::{self, HostResources};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::World;

/// The cluster of `scenarios/raft.kdl` without its faults.
pub const SCENARIO: &str = r#"
scenario "speed" schema=1 {
    kernel "KERNEL"
    guest "raft" crate="raft"
    guest "raft-client" crate="raft" { args "client" }
    network "lan" latency="1ms" jitter="200us" bandwidth="1Gbit"
    node "n1" "n2" "n3" {
        guest "raft"
        memory "128MiB"
        disk "data" size="16MiB"
        network "lan"
    }
    node "client" { guest "raft-client"; memory "128MiB"; network "lan" }
    ready within="60s"
    run duration="41s"
}
"#;

/// Builds the plan's world, before power-on.
pub fn world(compiled: &CompiledPlan, tape: &Tape, resources: HostResources<'_>) -> World {
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    let images =
        node_images(&store, &compiled.plan, &compiled.origins).expect("build the node images");
    cluster::world(&compiled.plan, &images, tape, resources).expect("build the world")
}

/// Compiles a scenario whose crate paths are relative to `guests/`.
pub fn compiled(text: &str) -> CompiledPlan {
    compiled_in(
        text,
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests"),
    )
}

/// Compiles a scenario whose paths are relative to `dir`.
pub fn compiled_in(text: &str, dir: &Path) -> CompiledPlan {
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "speed.kdl", dir);
    let files = HostFiles {
        kernels: Default::default(),
        presence_only: false,
    };
    compile_all(&mut loaded, &files)
        .pop()
        .expect("the scenario is valid")
}
