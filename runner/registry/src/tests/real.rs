//! Tests with Debian's packages docker-registry, buildah and skopeo.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::json;

use super::auth::log_in;
use super::{FetchFixture, assert_fails, assert_has, contents, run};
use crate::PullPolicy;

/// The user `me` with the password `s3cret`.
const HTPASSWD: &str = "me:$2b$04$lWLQ9TviJqo800yRxY59XOTpqSP0AmO9oCKPSpS2N5gTZVrEdy1r6";

struct RegistryProcess(Child);

impl Drop for RegistryProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start_registry(host: &FetchFixture) -> (RegistryProcess, String) {
    host.write("htpasswd", HTPASSWD);
    let config = json!({
        "version": "0.1",
        "storage": {"inmemory": {}},
        "http": {"addr": "127.0.0.1:0"},
        "auth": {"htpasswd": {"realm": "test", "path": host.path("htpasswd")}},
    });
    host.write("registry.yml", config);
    let mut command = Command::new("docker-registry");
    command
        .arg("serve")
        .arg(host.path("registry.yml"))
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut process = RegistryProcess(command.spawn().expect("docker-registry is installed"));
    let mut log = BufReader::new(process.0.stderr.take().unwrap());
    let address = (&mut log).lines().find_map(|line| {
        Some(
            line.unwrap()
                .split_once("listening on ")?
                .1
                .split('"')
                .next()?
                .to_owned(),
        )
    });
    std::thread::spawn(move || io::copy(&mut log, &mut io::sink()));
    (process, address.expect("the registry starts"))
}

/// A host with a build context, whose buildah has a private storage.
fn host_with_buildah() -> FetchFixture {
    let mut host = FetchFixture::new();
    host.variables
        .insert("REAL_PATH", std::env::var("PATH").unwrap());
    host.variables.insert("BUILDAH_ISOLATION", "chroot".into());
    let storage = r#"--root "$HOME/root" --runroot "$HOME/run" --storage-driver vfs"#;
    host.program(
        "buildah",
        &format!("PATH=$REAL_PATH; exec buildah {storage} \"$@\""),
    );
    host.write("app/file", "the payload");
    host.write(
        "app/Recipe",
        "FROM scratch AS app\nARG A\nCOPY $A /\nHEALTHCHECK CMD probe\nFROM scratch\n",
    );
    host
}

#[test]
#[ignore = "needs buildah"]
fn buildah_builds_and_saves() {
    let mut host = host_with_buildah();
    let built = contents(&host.build("file", "").unwrap()).concat();
    assert_has(&built, "the payload");
    assert_has(&built, r#"["CMD-SHELL","probe"]"#);
    assert_fails(host.build("absent", ""), "no such file");

    host.variables
        .insert("CHAOSRUN_CONTAINER_ENGINE", "buildah".into());
    let calls = host.read("calls");
    let tag = calls
        .split(' ')
        .find_map(|word| word.strip_prefix("localhost/"))
        .unwrap();
    assert_has(
        &contents(&host.fetch_with(tag, PullPolicy::Never).unwrap()).concat(),
        "the payload",
    );
    host.take_notes();
    assert_fails(
        host.fetch_with("localhost/absent", PullPolicy::Never),
        "no local",
    );
    assert_eq!(host.take_notes(), "");
}

#[test]
#[ignore = "needs docker-registry, buildah and skopeo"]
fn a_registry_with_passwords_serves_both_manifest_formats() {
    let host = host_with_buildah();
    let (registry, address) = start_registry(&host);
    let image = |tag| format!("{address}/team/app:{tag}");
    let built = host.build("file", "").unwrap();
    assert_fails(host.fetch(&image("oci")), "no credentials are stored");
    log_in(&host, &address);
    for format in ["oci", "v2s2"] {
        run(Command::new("skopeo")
            .args([
                "copy",
                "--dest-tls-verify=false",
                "--dest-creds=me:s3cret",
                "--format",
                format,
            ])
            .arg(format!("docker-archive:{}", built.display()))
            .arg(format!("docker://{}", image(format))));
        host.fetch(&image(format)).unwrap();
    }
    assert_fails(host.fetch(&image("v3")), "the repository has v2s2, oci");
    drop(registry);
    run(Command::new("skopeo")
        .arg("copy")
        .arg(format!(
            "oci-archive:{}",
            host.fetch(&image("oci")).unwrap().display()
        ))
        .arg(format!(
            "docker-archive:{}",
            host.path("copy.tar").display()
        )));
    assert_has(&contents(&host.path("copy.tar")).concat(), "the payload");
}
