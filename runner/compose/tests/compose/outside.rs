//! Outside hosts.

use crate::{OverlayHost, render};

const SERVICES: &str = "services:
  app: {image: x, environment: {SSL_CERT_FILE: /own.pem}}
  cache: {image: x, networks: {default: {aliases: [Cache.example]}}}
  mock: {image: x, depends_on: [cache]}
  many: {image: x, scale: 2}
";

fn declared(outside: &str) -> Vec<String> {
    let text = format!("{SERVICES}x-chaosrun: {{outside: {outside}}}");
    let out = OverlayHost::default().load_text(&text);
    assert_eq!(out.problems, []);
    out.declarations.iter().map(render).collect()
}

fn find<'a>(declared: &'a [String], start: &str) -> &'a str {
    declared.iter().find(|it| it.starts_with(start)).unwrap()
}

#[test]
fn spellings_of_one_host_give_the_same_gateway_and_certificate() {
    let first = declared("{api.pay.example: mock:80}");
    for host in [
        "https://api.pay.example",
        "https://API.pay.example:443/",
        "api.pay.example:443",
    ] {
        assert_eq!(declared(&format!("{{'{host}': mock:80}}")), first, "{host}");
    }
    assert!(find(&first, "node(api-pay-example)").contains("alias(api.pay.example)"));
    assert!(find(&first, "guest(api-pay-example)").contains("OPENSSL-LISTEN:443,"));
    let plain = declared("{'http://geo.example:8000': mock:80}");
    assert!(find(&plain, "guest(geo-example)").contains("TCP4-LISTEN:8000,"));
    assert!(!plain.concat().contains("CERTIFICATE"));
}

#[test]
fn services_trust_the_ca_and_wait_for_the_host_unless_it_needs_them() {
    let all = declared("{api.pay.example: mock:80}");
    let app = find(&all, "guest(app)");
    assert!(
        app.contains("NODE_EXTRA_CA_CERTS(/etc/chaosrun/ca.pem)"),
        "{app}"
    );
    assert_eq!(app.matches("SSL_CERT_FILE").count(), 1, "{app}");
    let waits = |node| find(&all, &format!("node({node})")).contains("depends-on(api-pay-example)");
    assert_eq!(["app", "cache", "mock"].map(waits), [true, false, false]);
    assert!(find(&all, "node(mock)").contains("spared-from(process)"));
}

#[test]
fn errors_point_at_their_cause() {
    for (outside, source, words) in [
        ("mock", "mock", "a mapping"),
        ("{a.example: mock}", "mock", "SERVICE:PORT"),
        ("{a.example: mock:0}", "mock:0", "SERVICE:PORT"),
        ("{a.example: mokc:80}", "a.example", "did you mean `mock`?"),
        ("{a.example: many:80}", "a.example", "replicas"),
        ("{mock: mock:80}", "mock", "a name of the service `mock`"),
        ("{cache.example: mock:80}", "cache.example", "`cache`"),
        ("{localhost: mock:80}", "localhost", "`localhost` can't"),
        ("{a.localhost: mock:80}", "a.localhost", "`localhost` can't"),
        ("{a.example/v1: mock:80}", "a.example/v1", "without a path"),
        ("{10.0.0.1: mock:80}", "10.0.0.1", "a host name"),
        ("{'*.example': mock:80}", "'*.example'", "a host name"),
        (
            "{ftp://a.example: mock:80}",
            "ftp://a.example",
            "`https` or `http`",
        ),
        (
            "{a.example: mock:80, http://a.example: mock:80}",
            "http://a.example",
            "twice",
        ),
    ] {
        let mut host = OverlayHost::default();
        let out = host.load_text(&format!("{SERVICES}x-chaosrun: {{outside: {outside}}}"));
        let [problem] = &out.problems[..] else {
            panic!("{outside}: {:?}", out.problems)
        };
        assert_eq!(host.source(problem.span.unwrap()), source);
        let text = format!("{} {}", problem.message, problem.help);
        assert!(problem.is_error && text.contains(words), "{problem:?}");
    }
}
