//! Local images and builds, with scripts in place of the engines.

use std::fs::read_to_string;

use super::mock::{MockRegistry, digest};
use super::{FetchFixture, assert_fails, assert_has, contents, last_layer};
use crate::PullPolicy::{Always, Never};

const STOPPED: &str = "echo the daemon is not running >&2; exit 1";

/// An engine in which every tag has the image whose configuration and archive are `content`.
fn engine_with(content: &str, architecture: &str) -> String {
    let image =
        serde_json::json!([{"Id": digest(content), "Os": "linux", "Architecture": architecture}]);
    format!("case $1 in image) echo '{image}';; save) printf '{content}' >\"$3\";; esac")
}

#[test]
fn a_rebuilt_local_image_is_used_at_once() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    host.program("docker", STOPPED);
    for content in ["old", "old", "new"] {
        host.program("podman", &engine_with(content, "amd64"));
        let archive = host.fetch(&format!("{}/app", registry.address)).unwrap();
        assert_eq!(read_to_string(archive).unwrap(), content);
    }
    assert_has(&host.read("calls"), "/app:latest\n");
    assert_eq!(host.read("calls").matches("podman save").count(), 2);
    assert_eq!(
        (host.read("chaosrun.lock").len(), registry.count("")),
        (0, 0)
    );
}

#[test]
fn a_pin_that_hides_a_different_local_image_gives_a_note() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    host.program("docker", &engine_with("rebuilt", "amd64"));
    let archive = host.fetch_with(&registry.image("1"), Always).unwrap();
    assert_eq!(host.read("calls"), "");
    assert_eq!(host.fetch(&registry.image("1")).unwrap(), archive);
    assert_has(&host.take_notes(), "docker has a different one");
    host.program("docker", &engine_with(&contents(&archive)[3], "amd64"));
    assert_eq!(host.fetch(&registry.image("1")).unwrap(), archive);
    assert_eq!(host.take_notes(), "");
}

#[test]
fn the_registry_comes_next_unless_the_policy_is_never() {
    for (script, first_note) in [
        ("echo Error: No such image >&2; exit 1", "pulling"),
        (STOPPED, "the daemon is not running"),
        ("echo []", "no image ID"),
        (&engine_with("arm", "arm64"), "which is for linux/arm64"),
    ] {
        let (host, registry) = (FetchFixture::new(), MockRegistry::new());
        host.program("docker", script);
        assert_fails(
            host.fetch_with(&registry.image("1"), Never),
            "policy is `never`",
        );
        assert_eq!(registry.count(""), 0);
        assert_eq!(last_layer(host.fetch(&registry.image("1"))), "one");
        assert_has(host.take_notes().lines().next().unwrap(), first_note);
    }
}

#[test]
fn a_variable_selects_the_engine() {
    let mut host = FetchFixture::new();
    host.write("app/Recipe", "");
    assert_fails(host.build("", ""), "PATH has no docker");
    host.program("docker", "");
    host.program("podman", STOPPED);
    for (value, message) in [
        ("none", "is `none`"),
        ("buildah", "not in PATH"),
        ("rkt", "not docker,"),
        ("podman", "not running"),
    ] {
        host.variables
            .insert("CHAOSRUN_CONTAINER_ENGINE", value.into());
        assert_fails(host.build("", ""), message);
    }
    assert!(!host.read("calls").contains("docker"));
}

#[test]
fn builds_are_cached_by_inputs_and_arguments() {
    let host = FetchFixture::new();
    host.write("app/Recipe", "");
    host.program("docker", STOPPED);
    host.program("podman", &engine_with("built", "amd64"));
    for (argument, inputs, builds) in [("1", "a", 1), ("1", "a", 1), ("2", "a", 2), ("1", "b", 3)] {
        assert_eq!(
            read_to_string(host.build(argument, inputs).unwrap()).unwrap(),
            "built"
        );
        assert_eq!(
            host.read("calls")
                .matches("podman build --platform linux/amd64")
                .count(),
            builds
        );
    }
    assert_has(
        &host.read("calls"),
        "/app/Recipe --target=app --build-arg=A=2 /",
    );
}

#[test]
fn a_failed_build_shows_the_end_of_its_log() {
    let host = FetchFixture::new();
    host.write("app/Recipe", "");
    host.program(
        "docker",
        "while [ $((i += 1)) != 100 ]; do echo step $i; done; echo oops >&2; exit 1",
    );
    let help = assert_fails(host.build("", ""), "with docker: step 98 | step 99 | oops");
    assert_has(&help, "ends with:\nstep 71\n");
}
