//! Where credentials come from, and where they go.

use serde_json::json;

use super::mock::{MockRegistry, digest, reply};
use super::{FetchFixture, assert_fails, assert_has, last_layer};
use crate::credentials::{RegistryLogin, find_login};

/// `me:s3cret` in Base64.
const BASIC: &str = "bWU6czNjcmV0";
const CONFIG: &str = ".docker/config.json";

pub(super) fn log_in(host: &FetchFixture, registry: &str) {
    host.write(CONFIG, json!({"auths": {registry: {"auth": BASIC}}}));
}

fn challenge(service: &MockRegistry) -> String {
    let realm = format!("http://{}/token", service.address);
    reply(
        401,
        &format!("www-authenticate: Bearer realm=\"{realm}\",service=\"mock\"\r\n"),
        "",
    )
}

#[test]
fn a_token_that_expires_during_a_pull_is_renewed() {
    for (entry, proof) in [
        (
            json!({}),
            "GET /token?scope=repository%3Aapp%3Apull&service=mock",
        ),
        (json!({"auth": BASIC}), BASIC),
        (json!({"identitytoken": "s3cret"}), "refresh_token=s3cret"),
    ] {
        let (host, registry, service) = (
            FetchFixture::new(),
            MockRegistry::new(),
            MockRegistry::new(),
        );
        host.write(CONFIG, json!({"auths": {&registry.address: entry}}));
        let mut tokens = [r#"{"token":"first"}"#, r#"{"access_token":"second"}"#].into_iter();
        service.intercept(move |_| Some(reply(200, "", tokens.next()?)));
        let refusal = challenge(&service);
        registry.intercept(move |request| {
            let valid = if request.contains(&digest("one")) {
                "Bearer second"
            } else {
                "Bearer first"
            };
            (!request.contains(valid)).then(|| refusal.clone())
        });
        assert_eq!(last_layer(host.fetch(&registry.image("1"))), "one");
        assert_eq!((service.count(proof), registry.count(proof)), (2, 0));
    }
}

#[test]
fn a_refusal_is_explained_without_the_credentials() {
    let (host, registry, service) = (
        FetchFixture::new(),
        MockRegistry::new(),
        MockRegistry::new(),
    );
    registry.answer("", 99, challenge(&service));
    service.answer("", 1, reply(200, "", r#"{"token":"anonymous"}"#));
    assert_has(
        &assert_fails(
            host.fetch(&registry.image("1")),
            "no credentials are stored",
        ),
        "docker login",
    );
    log_in(&host, &registry.address);
    service.answer(
        "",
        1,
        reply(401, "", r#"{"errors":[{"message":"bad\ns3cret"}]}"#),
    );
    assert_fails(
        host.fetch(&registry.image("1")),
        "(bad ***) to the stored credentials",
    );
    service.answer("", 1, reply(200, "", r#"{"token":"s3cret\n"}"#));
    assert_fails(host.fetch(&registry.image("1")), "no valid token");
}

#[test]
fn credentials_do_not_follow_redirects_to_another_origin() {
    let (host, registry, storage) = (
        FetchFixture::new(),
        MockRegistry::new(),
        MockRegistry::new(),
    );
    log_in(&host, &registry.address);
    let redirect = |prefix: &str, request: &str| {
        let path = request
            .split(' ')
            .nth(1)
            .unwrap()
            .trim_start_matches("/hop");
        reply(307, &format!("location: {prefix}{path}\r\n"), "")
    };
    let target = format!("http://{}/hop", storage.address);
    registry.intercept(move |request| match request.contains(BASIC) {
        true => Some(redirect(&target, request)),
        false => Some(reply(401, "www-authenticate: Basic realm=\"mock\"\r\n", "")),
    });
    storage.intercept(move |request| {
        request
            .starts_with("GET /hop")
            .then(|| redirect("", request))
    });
    assert_eq!(last_layer(host.fetch(&registry.image("1"))), "one");
    assert_eq!(storage.count("authorization"), 0);

    registry.answer(
        "",
        99,
        redirect(&format!("http://{}", storage.address), "GET /"),
    );
    storage.answer("", 99, challenge(&storage));
    assert_fails(host.fetch(&registry.image("2")), "401");
    assert_eq!(storage.count("authorization"), 0);
}

fn login(host: &FetchFixture, image: &str) -> Option<RegistryLogin> {
    find_login(&host.host(), &image.parse().unwrap(), &|line| {
        host.notes.lock().unwrap().push_str(line)
    })
}

fn password(user: &str) -> Option<RegistryLogin> {
    Some(RegistryLogin::Password(user.into(), "s3cret".into()))
}

#[test]
fn the_first_file_and_its_most_specific_key_win() {
    let mut host = FetchFixture::new();
    let entry = |user| json!({"username": user, "password": "s3cret"});
    for (variable, value, file) in [
        ("HOME", "", ".config/containers/auth.json"),
        ("XDG_RUNTIME_DIR", "run", "run/containers/auth.json"),
        ("HOME", "", CONFIG),
        ("DOCKER_CONFIG", "other", "other/config.json"),
        ("REGISTRY_AUTH_FILE", "auth", "auth"),
    ] {
        host.variables
            .insert(variable, host.path(value).display().to_string());
        host.write(
            file,
            json!({"auths": {"https://a.test/v1/": entry(file), "a.test/team": entry("team")}}),
        );
        assert_eq!(login(&host, "a.test/teams"), password(file));
    }
    assert_eq!(login(&host, "a.test/team/app"), password("team"));
    assert_eq!(login(&host, "a.test:1/app"), None);
    assert_eq!(login(&host, "app"), None);
    host.write(
        "auth",
        json!({"auths": {"https://index.docker.io/v1/": entry("default")}}),
    );
    assert_eq!(login(&host, "app"), password("default"));
}

#[test]
fn credential_helpers_are_asked_and_never_quoted() {
    let host = FetchFixture::new();
    host.write(
        CONFIG,
        json!({"credsStore": "all", "credHelpers": {"a.test": "one"}}),
    );
    host.program(
        "docker-credential-one",
        r#"read -r s; echo '{"Username":"'$s'","Secret":"s3cret"}'"#,
    );
    assert_eq!(login(&host, "a.test/app"), password("a.test"));
    assert_eq!(login(&host, "b.test/app"), None);
    assert_has(&host.take_notes(), "docker-credential-all is not in PATH");
    for (script, note) in [
        (
            "echo credentials not found in native keychain; exit 1",
            None,
        ),
        ("echo s3cret; exit 1", Some("failed (exit status: 1)")),
        ("echo s3cret", Some("did not print JSON")),
    ] {
        host.program("docker-credential-all", script);
        assert_eq!(login(&host, "b.test/app"), None);
        assert_eq!(
            host.take_notes().split("docker-credential-all ").nth(1),
            note
        );
    }
}

#[test]
fn a_registry_behind_a_redirect_gets_an_anonymous_token_for_its_own_scope() {
    let (host, front, backend) = (
        FetchFixture::new(),
        MockRegistry::new(),
        MockRegistry::new(),
    );
    log_in(&host, &front.address);
    let address = backend.address.clone();
    let header = format!(
        "www-authenticate: Bearer realm=\"http://{address}/token\",scope=\"repository:other:pull\"\r\n"
    );
    front.intercept(move |request| {
        let path = request.split(' ').nth(1).unwrap();
        Some(reply(
            307,
            &format!("location: http://{address}{path}\r\n"),
            "",
        ))
    });
    backend.intercept(move |request| match request {
        _ if request.starts_with("GET /token?scope=repository%3Aother%3Apull") => {
            Some(reply(200, "", r#"{"token":"anonymous"}"#))
        }
        _ if request.contains("Bearer anonymous") => None,
        _ => Some(reply(401, &header, "")),
    });
    assert_eq!(last_layer(host.fetch(&front.image("1"))), "one");
    assert_eq!(backend.count(BASIC) + front.count("anonymous"), 0);
}

#[test]
fn a_whole_configuration_can_come_from_a_variable() {
    let mut host = FetchFixture::new();
    let config = json!({"auths": {"example.org": {"username": "ci", "password": "s3cret"}}});
    host.variables
        .insert("DOCKER_AUTH_CONFIG", config.to_string());
    assert_eq!(login(&host, "example.org/app"), password("ci"));
    assert_eq!(login(&host, "example.com/app"), None);
}
