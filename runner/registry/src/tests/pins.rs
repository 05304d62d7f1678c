//! References and the lock file.

use super::mock::{MockRegistry, digest};
use super::{FetchFixture, assert_fails, assert_has, last_layer};
use crate::PullPolicy::{Always, Missing, Never};

#[test]
fn a_pin_holds_until_it_is_deleted() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    let image = registry.image("1");
    assert_eq!(host.cached(&image).unwrap(), None);
    assert_eq!(host.path("").read_dir().unwrap().count(), 0);
    let archive = host.fetch(&image).unwrap();
    registry.push("1", "moved");
    for policy in [Missing, Always, Never] {
        assert_eq!(host.fetch_with(&image, policy).unwrap(), archive);
    }
    assert_eq!(host.cached(&image).unwrap(), Some(archive));
    assert_eq!(registry.count(""), 3);

    let other = FetchFixture::new();
    other.write(
        "chaosrun.lock",
        format!(
            "\u{feff}{}",
            host.read("chaosrun.lock").replace('\n', "\r\n")
        ),
    );
    assert_eq!(last_layer(other.fetch(&image)), "one");
    host.write(
        "chaosrun.lock",
        format!("version = 1\nimages.'{image}' = '{}'", digest("gone")),
    );
    assert_has(
        &assert_fails(host.fetch(&image), "does not have sha256:"),
        "to unpin",
    );
    host.write("chaosrun.lock", "version = 1\n[images]\n");
    assert_eq!(last_layer(host.fetch(&image)), "moved");
}

#[test]
fn concurrent_fetches_download_once_and_keep_every_pin() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    std::thread::scope(|scope| {
        for tag in ["6", "5", "4", "3", "2", "1", "1"] {
            registry.push(tag, "one");
            scope.spawn(|| assert_eq!(last_layer(host.fetch(&registry.image(tag))), "one"));
        }
    });
    assert_eq!(registry.count(&digest("one")), 1);
    let lock = host.read("chaosrun.lock");
    let pins: Vec<_> = lock
        .lines()
        .filter(|line| line.contains("sha256"))
        .collect();
    assert!(pins.len() == 6 && pins.is_sorted(), "{lock}");
}

#[test]
fn a_lock_file_that_cannot_be_written_gives_a_note() {
    let (host, registry) = (FetchFixture::new(), MockRegistry::new());
    let lock = host.path("missing/chaosrun.lock");
    assert_eq!(
        last_layer(host.with(|fetcher, _| fetcher.fetch(&registry.image("1"), Missing, &lock))),
        "one"
    );
    assert_has(&host.take_notes(), "is not pinned: cannot write");
}

#[test]
fn bad_lock_files_are_refused() {
    let host = FetchFixture::new();
    let twice = format!(
        "version = 1\n[images]\napp = '{0}'\n'app:latest' = '{0}'",
        digest("")
    );
    for (text, message) in [
        ("version = 2\nnew = 1", "it has version 2"),
        ("[images]", "missing field `version`"),
        ("version = 1\n[image]", "line 2: unknown field `image`"),
        ("version = 1\n<<<<<<< HEAD", "line 2"),
        (
            "version = 1\n[images]\napp = 'x'",
            "line 3: `x` is not `sha256:`",
        ),
        (&twice, "app:latest twice"),
    ] {
        host.write("chaosrun.lock", text);
        assert_fails(host.cached("app"), message);
    }
}

#[test]
fn bad_references_are_refused() {
    let host = FetchFixture::new();
    let malformed = [
        "",
        "App",
        "Team/app",
        "-x",
        "a\nb",
        "app:",
        "app:é",
        "../app",
        "app@sha256:12",
    ];
    for text in malformed.into_iter().chain([
        "a.test:99999/app",
        "me:s3cret@a.test/app",
        &"a".repeat(9999),
    ]) {
        assert_fails(host.cached(text), "is not an image reference");
    }
}
