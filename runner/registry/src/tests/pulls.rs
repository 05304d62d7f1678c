//! What is pulled, and what happens when the registry misbehaves.

use serde_json::{Value, json};

use super::mock::{MockRegistry, digest, reply};
use super::{FetchFixture, assert_fails, assert_has, contents, last_layer};
use crate::client::is_plain_http;

#[test]
fn the_bytes_of_an_archive_never_change() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    let archive = host.fetch(&registry.image("1")).unwrap();
    assert_eq!(contents(&archive).len(), 5);
    assert_eq!(
        digest(&std::fs::read_to_string(archive).unwrap()),
        "sha256:1f4a59231dd744ffe1c5b9cbd985c1cf35af1afae4fdc6a43153b953024c1dfb"
    );
}

#[test]
fn an_index_gives_its_baseline_amd64_image() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    let entry = |layer, architecture, variant: Option<&str>| {
        let mut entry = registry.push("unused", layer);
        entry["platform"] =
            json!({"os": "linux", "architecture": architecture, "variant": variant});
        entry
    };
    let index = |tag, entries: &[&Value]| {
        registry.tag(tag, &json!({"schemaVersion": 2, "manifests": entries}))
    };
    let mut attestation = entry("attestation", "amd64", None);
    attestation["annotations"] = json!({"vnd.docker.reference.type": "attestation-manifest"});
    let (arm, v3) = (
        entry("arm", "arm64", None),
        entry("v3", "amd64", Some("v3")),
    );
    let mut nested = index(
        "all",
        &[&attestation, &arm, &v3, &entry("baseline", "amd64", None)],
    );
    assert_eq!(last_layer(host.fetch(&registry.image("all"))), "baseline");
    assert_has(
        &host.read("chaosrun.lock"),
        nested["digest"].as_str().unwrap(),
    );
    index("new", &[&v3, &entry("v2", "amd64", Some("v2"))]);
    assert_eq!(last_layer(host.fetch(&registry.image("new"))), "v2");
    index("arm", &[&arm, &attestation]);
    assert_fails(
        host.fetch(&registry.image("arm")),
        "it is for linux/arm64, not",
    );
    for tag in ["2", "3", "4", "5"] {
        nested = index(tag, &[&nested]);
    }
    assert_eq!(last_layer(host.fetch(&registry.image("4"))), "baseline");
    assert_fails(host.fetch(&registry.image("5")), "nested more than 4 deep");
}

#[test]
fn a_bad_image_is_neither_cached_nor_pinned() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    registry.put(&format!("blobs/{}", digest("two")), "TWO");
    for (field, value, message) in [
        (
            "/layers/0/digest",
            json!(digest("two")),
            "does not match its digest",
        ),
        ("/layers/0/digest", json!(digest("six")), "404 Not Found"),
        (
            "/layers/0/digest",
            json!("sha256:../x"),
            "64 lowercase hex digits",
        ),
        ("/layers/0/size", json!(2), "does not match its size"),
        ("/layers/0/size", json!(4), "does not match its size"),
        ("/layers/0/size", json!(-1), "negative size"),
        ("/layers/0/size", json!(i64::MAX), "larger than 32 GiB"),
        ("/config/size", json!(5 << 20), "configuration is larger"),
        (
            "/config/mediaType",
            json!("chart"),
            "not a container image but chart",
        ),
        ("/schemaVersion", json!(1), "schema version 1"),
        ("", json!("<html>"), "manifest is invalid"),
        ("", json!("x".repeat(4 << 20)), "larger than 4 MiB"),
        (
            "",
            registry.manifest("arm64", "one"),
            "it is for linux/arm64",
        ),
    ] {
        let mut manifest = registry.manifest("amd64", "one");
        *manifest.pointer_mut(field).unwrap() = value;
        registry.tag("bad", &manifest);
        assert_fails(host.fetch(&registry.image("bad")), message);
    }
    assert_eq!(host.read("chaosrun.lock"), "");
    for file in host.path("cache").read_dir().unwrap() {
        assert_eq!(file.unwrap().path().extension().unwrap(), "lock");
    }
}

#[test]
fn a_manifest_must_match_the_requested_or_announced_digest() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    let wrong = digest("other");
    registry.push(&wrong, "one");
    assert_fails(
        host.fetch(&registry.image(&format!("1@{wrong}"))),
        "manifest does not match",
    );
    registry.answer(
        "",
        1,
        reply(200, &format!("docker-content-digest: {wrong}\r\n"), "{}"),
    );
    assert_fails(host.fetch(&registry.image("1")), "manifest does not match");
}

#[test]
fn transient_failures_are_retried() {
    let registry = MockRegistry::new();
    for part in ["manifests", &digest("one")] {
        for (times, response, note) in [
            (1, reply(503, "", ""), "retrying in 200ms"),
            (1, String::new(), "the transfer failed"),
            (
                1,
                reply(200, "", "one").replace("\none", "\non"),
                "the transfer failed",
            ),
            (2, reply(429, "retry-after: 0\r\n", ""), "retrying in 0ns"),
        ] {
            let host = FetchFixture::new();
            registry.answer(part, times, response);
            assert_eq!(last_layer(host.fetch(&registry.image("1"))), "one");
            assert_has(&host.take_notes(), note);
        }
    }
}

#[test]
fn retries_and_redirects_are_limited() {
    let dates =
        "date: Mon, 01 Jan 2024 00:00:00 GMT\r\nretry-after: Mon, 01 Jan 2024 01:00:00 GMT\r\n";
    for (status, headers, requests, message) in [
        (429, "retry-after: 0\r\n", 5, "429 Too Many Requests"),
        (429, "retry-after: 61\r\n", 1, "asks to wait 61s"),
        (503, dates, 1, "asks to wait 3600s"),
        (
            307,
            "location: /again?signature=s3cret\r\n",
            11,
            "too many redirects",
        ),
    ] {
        let (host, registry) = (FetchFixture::new(), MockRegistry::new());
        registry.answer("", 99, reply(status, headers, ""));
        assert_fails(host.fetch(&registry.image("1")), message);
        assert_eq!(registry.count(""), requests);
    }
}

#[test]
fn a_missing_tag_lists_the_tags_of_all_pages() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    assert_fails(host.fetch(&registry.image("2")), "no such image");
    let first = reply(
        200,
        "link: </v2/app/tags/list?last=1>; rel=\"next\"\r\n",
        r#"{"tags":["1"]}"#,
    );
    registry.answer("tags/list", 1, first.clone());
    registry.put("tags/list?last=1", r#"{"tags":["2.0"]}"#);
    assert_fails(
        host.fetch(&registry.image("2")),
        "no such tag; the repository has 2.0, 1",
    );
    registry.answer("tags/list", usize::MAX, first);
    assert_fails(host.fetch(&registry.image("2")), "the repository has 1");
}

#[test]
fn only_loopback_and_listed_registries_go_without_tls() {
    let mut host = FetchFixture::new();
    host.variables
        .insert("CHAOSRUN_INSECURE_REGISTRIES", "a.test:5000, b.test".into());
    for registry in ["localhost", "127.0.0.2:80", "a.test:5000", "b.test:1"] {
        assert!(is_plain_http(&host.host(), registry), "{registry}");
    }
    for registry in ["localhost.test", "127.0.0.1.test", "a.test", "a.test:500"] {
        assert!(!is_plain_http(&host.host(), registry), "{registry}");
    }
}

#[test]
fn a_loopback_registry_bypasses_the_proxy() {
    let (mut host, registry, proxy) = (
        FetchFixture::new(),
        MockRegistry::new(),
        MockRegistry::new(),
    );
    host.variables
        .insert("HTTP_PROXY", format!("http://{}", proxy.address));
    assert_eq!(last_layer(host.fetch(&registry.image("1"))), "one");
    assert_eq!(proxy.count(""), 0);
}

#[test]
fn a_proxy_forwards_plain_requests_without_a_tunnel() {
    let (mut host, proxy) = (FetchFixture::new(), MockRegistry::new());
    host.variables.extend([
        ("http_proxy", format!("http://me:a%40b@{}", proxy.address)),
        ("CHAOSRUN_INSECURE_REGISTRIES", "registry.invalid".into()),
    ]);
    assert_eq!(last_layer(host.fetch("registry.invalid:5000/app:1")), "one");
    for part in [
        "GET http://registry.invalid:5000/v2/",
        "host: registry.invalid:5000\r\n",
        "proxy-authorization: Basic bWU6YUBi\r\n",
    ] {
        assert_eq!(proxy.count(part), proxy.count(""), "{part}");
    }
}
