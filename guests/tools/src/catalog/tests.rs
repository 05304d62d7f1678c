use std::os::unix::fs::symlink;

use super::*;

const PYTHON: &str = r#"
from antithesis.assertions import (always,
    sometimes as now_and_then)  # always(x, "comment")
try: import antithesis.assertions as checks
except ImportError: pass
always(message == f(a, "b"), "one" ' \xe9\n\101\d', {"k": 1})
now_and_then(f"{d["(#"]:'>{w}} {{", (r"two\n"))
checks.always_less_than_or_equal_to([1, 2], 3, """three""")
checks.reachable(details={}, message="four")
'''always(x, "docstring")'''
always(x, f"{x}"); always(x, "a" + b); always(x, name); other.always(x, "method"); sometimes(x, "foreign")
"#;

fn summary(sites: &[Site]) -> Vec<(Kind, &str, u32)> {
    sites
        .iter()
        .map(|site| (site.kind, &*site.message, site.line))
        .collect()
}

#[test]
fn python_calls_with_literal_messages_are_found() {
    let expected = [
        (Kind::Always, "one é\nA\\d", 6),
        (Kind::Sometimes, "two\\n", 7),
        (Kind::Always, "three", 8),
        (Kind::Reachable, "four", 9),
    ];
    for source in [PYTHON, &PYTHON.replace('\n', "\r\n")] {
        assert_eq!(
            summary(&python::sites("a.py", source.as_bytes()).unwrap()),
            expected
        );
    }
    for call in [
        r#"reachable("\N{DASH}")"#,
        "reachable('a)\n'",
        &"f'{".repeat(99_999),
    ] {
        let source = format!("from antithesis.assertions import *\n{call}");
        assert!(
            python::sites("a.py", source.as_bytes())
                .unwrap_err()
                .contains("line 2")
        );
    }
}

/// A class that calls `alwaysSome(null, "é😀", c ? "Code" : null)` and then
/// `alwaysSome(null, c ? "Code" : "é😀", null)`.
fn class_file() -> Vec<u8> {
    let mut class = b"\xca\xfe\xba\xbe\0\0\0\x34\0\x0b".to_vec();
    for text in [
        &b"com/antithesis/sdk/Assert"[..],
        b"alwaysSome",
        b"(Ljava/util/Map;Ljava/lang/String;Ljava/lang/Object;)V",
        b"Code",
        b"\xc3\xa9\xed\xa0\xbd\xed\xb8\x80",
    ] {
        class.extend([&[1, 0, text.len() as u8], text].concat());
    }
    // Constants 6 to 10: the class, the name and type, the method, and two strings.
    class.extend([7, 0, 1, 12, 0, 2, 0, 3, 10, 0, 6, 0, 7, 8, 0, 4, 8, 0, 5]);
    let first = [1, 18, 10, 26, 153, 0, 8, 18, 9, 167, 0, 4, 1, 184, 0, 8];
    let second = [1, 26, 153, 0, 8, 18, 9, 167, 0, 5, 18, 10, 1, 184, 0, 8];
    // No interfaces or fields, and one method with 32 bytes of code.
    let headers: [u16; _] = [0, 6, 0, 0, 0, 1, 0, 2, 3, 1, 4, 0, 44, 4, 1, 0, 32];
    class.extend(headers.map(u16::to_be_bytes).as_flattened());
    [&class[..], &first, &second, &[0; 6]].concat()
}

/// An executable jar with one compressed entry.
fn jar_file(name: &str, content: &[u8]) -> Vec<u8> {
    let mut jar = zip::ZipWriter::new(Cursor::new(Vec::new()));
    jar.start_file(name, zip::write::SimpleFileOptions::default())
        .unwrap();
    io::Write::write_all(&mut jar, content).unwrap();
    [b"#!/bin/sh\n".to_vec(), jar.finish().unwrap().into_inner()].concat()
}

#[test]
fn links_and_nested_archives_are_followed_and_failures_are_listed() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    let nested = |depth| {
        (1..depth).fold(jar_file("A.class", &class_file()), |jar, _| {
            jar_file("a.jar", &jar)
        })
    };
    for directory in ["catalog", "app/.venv"] {
        fs::create_dir_all(path(directory)).unwrap();
    }
    fs::write(path("app/a.war"), nested(MAX_NESTING)).unwrap();
    fs::write(path("app/.venv/b.py"), PYTHON).unwrap();
    for (link, target) in [
        ("catalog/app", "app"),
        ("app/cycle", "catalog"),
        ("app/log", "missing"),
    ] {
        symlink(path(target), path(link)).unwrap();
    }
    let scan = CatalogScan::of(&path("catalog"));
    assert_eq!(scan.errors, [""; 0]);
    assert_eq!(summary(&scan.sites), [(Kind::Always, "é😀", 0)]);

    fs::write(path("app/b.jar"), nested(MAX_NESTING + 1)).unwrap();
    fs::write(path("app/c.jar"), "text").unwrap();
    File::create(path("app/d.py"))
        .unwrap()
        .set_len(1 << 30)
        .unwrap();
    symlink("missing", path("catalog/gone")).unwrap();
    let scan = CatalogScan::of(&path("catalog"));
    assert_eq!((scan.sites.len(), scan.errors.len()), (1, 4));
    for (error, cause) in
        scan.errors
            .iter()
            .zip(["nested", "invalid Zip", "256 MiB", "gone: No such"])
    {
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn truncated_binary_files_are_errors_and_no_damage_causes_a_panic() {
    for (format, whole) in [
        (CatalogFormat::Python, PYTHON.into()),
        (CatalogFormat::Class, class_file()),
        (CatalogFormat::Jar, jar_file("A.class", &class_file())),
    ] {
        let scan = |bytes: &[u8]| CatalogScan::default().content("a", format, bytes, 0);
        for at in 4..whole.len() {
            assert!(scan(&whole[..at]).is_err() || format == CatalogFormat::Python);
            for byte in [0, b'"', b'\\', b'{', 170, 171, 196, 197, 255] {
                let _ = scan(&[&whole[..at], &[byte], &whole[at + 1..]].concat());
            }
        }
    }
}
