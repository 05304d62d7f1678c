//! Addresses, credentials, permissions and TLS.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use chaosrun_distributed::ServerOptions;
use nkeys::KeyPair;
use serde_json::{Value, json};

use crate::server::{JETSTREAM, NatsProcess};
use crate::support::*;

#[track_caller]
fn assert_refused(server: &ServerOptions, code: &str, words: &str) {
    assert!(!format!("{server:?}").contains("secret"));
    assert_error(NatsCampaign::connect(server, LONG, 0), code, words);
    assert_error(connect_worker(server, "w", 1, 1), code, words);
}

fn assert_works(server: &ServerOptions) {
    let _worker = echo(connect_worker(server, "w", 1, 1).unwrap());
    NatsCampaign::connect(server, LONG, 0)
        .unwrap()
        .run(&[100, 600_000]);
}

fn with_login(server: &NatsProcess, login: &str) -> ServerOptions {
    at(&server.url().replace("//", &format!("//{login}@")))
}

fn with_file(server: &NatsProcess, text: &str) -> ServerOptions {
    let path = server.dir.path().join("credentials");
    fs::write(&path, text).unwrap();
    ServerOptions {
        credentials: Some(path),
        ..at(&server.url())
    }
}

#[test]
fn malformed_addresses_and_settings_are_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    for (url, words) in [
        ("", "needs nats://"),
        ("http://u:secret@HOST", "needs nats://"),
        ("nats://u:secret,secret@HOST", "needs nats://"),
        ("nats://", "no host"),
        ("nats://u:secret@HOST00000", "malformed"),
        ("nats://u:secret/secret@HOST", "malformed"),
        ("nats://secret@HOST/path", "text after"),
        (
            "nats://secret1@HOST,nats://secret2@HOST",
            "other credentials",
        ),
    ] {
        assert_refused(&at(&url.replace("HOST", &host)), "address", words);
    }
    assert!(assert_error(connect_worker(&at(""), "w", 1, 0), "setting", "4096").is_usage());
    assert_error(NatsCampaign::connect(&at(""), POLL, 0), "setting", "lease");
    assert_error(
        NatsCampaign::connect(&at(""), LONG, 101),
        "setting",
        "percent",
    );
}

#[test]
#[ignore = "merge: needs nats-server"]
fn only_a_nats_server_with_jetstream_is_accepted() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = format!("nats://secret@{}", closed.local_addr().unwrap());
    assert_refused(&at(&closed), "unreachable", "refused");

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = at(&format!("nats://{}", listener.local_addr().unwrap()));
    assert_error(
        connect_worker(&other, "w", 1, 1),
        "unreachable",
        "no answer",
    );
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"SSH-2.0-test\r\n");
        }
    });
    assert_refused(&other, "unreachable", "does not speak NATS");

    assert_refused(
        &at(&NatsProcess::start("").url()),
        "no_jetstream",
        "not enabled",
    );
    let server = NatsProcess::start(&format!(
        "{JETSTREAM}accounts {{ A {{ users: [{{user: u, password: p}}] }} }}"
    ));
    assert_refused(&with_login(&server, "u:p"), "no_jetstream", "not enabled");
    let server = NatsProcess::start(JETSTREAM);
    assert_works(&at(&format!("{closed}, {}", server.url())));
}

#[test]
#[ignore = "merge: needs nats-server"]
fn passwords_tokens_and_permissions() {
    let users = r#"authorization { users: [
        {user: least, password: "secret@/", permissions: {
            publish: ["chaosrun.>", "_INBOX.>", "$JS.>", "$KV.chaosrun.>", "$O.>"]
            subscribe: ["chaosrun.>", "_INBOX.>"]
        }}
        {user: mute, password: secret, permissions: {publish: {deny: "$JS.>"}}}
        {user: deaf, password: secret, permissions: {subscribe: {deny: "chaosrun.>"}}}
        {user: late, password: secret, permissions: {publish: {deny: "$O.>"}}}
    ]}"#;
    let server = NatsProcess::start(&format!("{JETSTREAM}{users}"));
    assert_works(&with_login(&server, "least:secret%40%2F"));
    assert_refused(&at(&server.url()), "credentials", "requires credentials");
    assert_refused(
        &with_login(&server, "least:secret"),
        "credentials",
        "rejected",
    );
    assert_refused(&with_login(&server, "mute:secret"), "permission", "$JS.API");
    assert_refused(
        &with_login(&server, "deaf:secret"),
        "permission",
        "chaosrun.",
    );
    let late = with_login(&server, "late:secret").url;
    let (campaign, _worker) = (NatsCampaign::start(&late, LONG), worker(&late, "w"));
    campaign.submit(b"");
    assert_error(campaign.coordinator.poll(DEADLINE), "permission", "$O.");

    let server = NatsProcess::start(&format!("{JETSTREAM}authorization {{ token: secret }}"));
    assert_works(&with_login(&server, "secret"));
    assert_refused(&with_login(&server, "secret2"), "credentials", "rejected");
}

#[test]
#[ignore = "merge: needs nats-server"]
fn an_nkey_seed() {
    let user = KeyPair::new_user();
    let key = user.public_key();
    let server = NatsProcess::start(&format!(
        "{JETSTREAM}authorization {{ users: [{{nkey: {key}}}] }}"
    ));
    assert_works(&with_file(&server, &user.seed().unwrap()));
    assert_refused(
        &with_file(&server, &KeyPair::new_user().seed().unwrap()),
        "credentials",
        "rejected",
    );
    assert_refused(
        &with_file(&server, &"SU".repeat(29)),
        "credentials",
        "invalid",
    );
    let options = with_file(&server, "secret");
    assert_refused(&options, "credentials", "neither");
    fs::remove_file(options.credentials.as_ref().unwrap()).unwrap();
    assert_refused(&options, "credentials", "cannot read");
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, mut nats: Value) -> String {
    nats["version"] = 2.into();
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let claims =
        json!({ "iat": 1, "iss": issuer.public_key(), "sub": subject.public_key(), "nats": nats });
    let signed = [header, claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!(
        "{signed}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap())
    )
}

#[test]
#[ignore = "merge: needs nats-server"]
fn a_creds_file_in_operator_mode() {
    let (operator, system, account) = (
        KeyPair::new_operator(),
        KeyPair::new_account(),
        KeyPair::new_account(),
    );
    let preload = |key: &KeyPair, disk: i32| {
        let limits =
            json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1, "disk_storage": disk });
        let claims = json!({ "type": "account", "limits": limits });
        format!("{}: {:?}", key.public_key(), jwt(&operator, key, claims))
    };
    let server = NatsProcess::start(&format!(
        "{JETSTREAM}operator: {:?}\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{ {}, {} }}",
        jwt(&operator, &operator, json!({ "type": "operator" })),
        system.public_key(),
        preload(&system, 0),
        preload(&account, -1),
    ));
    let creds = |issuer: &KeyPair| {
        let user = KeyPair::new_user();
        let token = jwt(
            issuer,
            &user,
            json!({ "type": "user", "subs": -1, "data": -1, "payload": -1 }),
        );
        let blocks = [
            ("NATS USER JWT", token),
            ("USER NKEY SEED", user.seed().unwrap()),
        ];
        let block =
            |(name, text)| format!("-----BEGIN {name}-----\n{text}\n------END {name}------");
        with_file(&server, &blocks.map(block).join("\n\n"))
    };
    assert_works(&creds(&account));
    assert_refused(&creds(&KeyPair::new_account()), "credentials", "rejected");
}

fn certificate(dir: &Path, name: &str, subject_name: Option<&str>) {
    let mut arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
         -out {name} -keyout {name}.key"
    );
    if let Some(name) = subject_name {
        arguments +=
            " -CA ca -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=";
        arguments += name;
    }
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "merge: needs nats-server"]
fn tls_and_mutual_tls() {
    let dir = tempfile::tempdir().unwrap();
    for (name, subject) in [
        ("ca", None),
        ("stranger", None),
        ("server", Some("IP:127.0.0.1")),
        ("client", Some("DNS:client")),
    ] {
        certificate(dir.path(), name, subject);
    }
    let start = |name: &str, verify: bool| {
        let dir = dir.path().display();
        NatsProcess::start(&format!(
            "{JETSTREAM}tls {{ cert_file: '{dir}/{name}', key_file: '{dir}/{name}.key', \
             ca_file: '{dir}/ca', verify: {verify}, timeout: 30 }}"
        ))
    };
    let options = |server: &NatsProcess, files: &[&str]| {
        let [tls_ca, tls_cert, tls_key] =
            [0, 1, 2].map(|index| files.get(index).map(|name| dir.path().join(name)));
        ServerOptions {
            tls_ca,
            tls_cert,
            tls_key,
            ..at(&server.url().replace("nats:", "tls:"))
        }
    };
    let server = start("server", false);
    assert_works(&options(&server, &["ca"]));
    assert_refused(&options(&server, &["stranger"]), "tls", "UnknownIssuer");
    assert_refused(&options(&server, &["absent"]), "tls", "cannot read");
    assert_refused(&options(&server, &["ca.key"]), "tls", "no PEM certificate");
    assert_refused(
        &options(&start("client", false), &["ca"]),
        "tls",
        "not valid for",
    );
    assert_refused(
        &options(&NatsProcess::start(JETSTREAM), &["ca"]),
        "tls",
        "does not offer TLS",
    );
    let server = start("server", true);
    assert_works(&options(&server, &["ca", "client", "client.key"]));
    assert_refused(&options(&server, &["ca"]), "tls", "ertificate");
    assert_refused(
        &options(&server, &["ca", "stranger", "stranger.key"]),
        "tls",
        "",
    );
    assert_refused(&options(&server, &["ca", "client"]), "tls", "both");
    assert_refused(
        &options(&server, &["ca", "client", "server.key"]),
        "tls",
        "key",
    );
}
