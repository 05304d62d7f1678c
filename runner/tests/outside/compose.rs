//! Executes docs/FROM-COMPOSE.md, with images from a registry on the loopback interface.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use chaosrun_test_support::ScratchDir;

use crate::program;

/// The exit code of each command on the page.
const EXIT_CODES: [i32; 7] = [0, 0, 0, 1, 1, 0, 0];

struct LocalRegistry(Child);

impl Drop for LocalRegistry {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "searches six services for minutes; needs docker-registry, umoci and skopeo"]
fn the_tutorial_finds_the_planted_bug_and_the_fix_passes() {
    let (root, dir) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
        ScratchDir::new(),
    );
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .to_string();
    let config = serde_json::json!({
        "version": "0.1", "http": {"addr": address},
        "storage": {"filesystem": {"rootdirectory": dir.path().join("registry")}},
    });
    fs::write(dir.path().join("registry.yml"), config.to_string()).unwrap();
    let mut serve = Command::new("docker-registry");
    serve
        .current_dir(&dir)
        .args(["serve", "registry.yml"])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let _registry = LocalRegistry(serve.spawn().expect("docker-registry is installed"));
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-R")
            .arg(root.join("scenarios/compose"))
            .arg(dir.path())
            .status()
            .unwrap()
            .success()
    );

    let page = fs::read_to_string(root.join("docs/FROM-COMPOSE.md")).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let commands =
        Vec::from_iter(blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")));
    assert_eq!(commands.len(), EXIT_CODES.len());
    for (command, code) in commands.into_iter().zip(EXIT_CODES) {
        let output = program::shell()
            .args(["-c", &format!("{command} 2>&1")])
            .current_dir(dir.path().join("compose"))
            .envs([
                ("REGISTRY", address.as_str()),
                ("CHAOSRUN_CONTAINER_ENGINE", "none"),
            ])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{command}: {text}");
        assert!(
            code == 0 || text.contains("eventually_no_order_is_lost"),
            "{command}: {text}"
        );
    }
}

/// The short form of the test above: the commands that need no images.
#[test]
fn the_tutorials_stack_is_valid_and_imports_with_all_its_services() {
    let [checked, imported] = ["check", "import"].map(|command| {
        let output = program::command()
            .args([command, "docker-compose.yaml"])
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/compose"))
            .envs([
                ("REGISTRY", "127.0.0.1:1"),
                ("CHAOSRUN_CONTAINER_ENGINE", "none"),
            ])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    });
    assert_eq!(checked.matches("pulls the image").count(), 6, "{checked}");
    assert_eq!(imported.matches("\n    node ").count(), 6, "{imported}");
    assert!(imported.contains("service-checks"), "{imported}");
}
