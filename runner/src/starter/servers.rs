//! The starter projects that need no SDK: a small HTTP server, and a scenario with a built-in workload.

use std::path::PathBuf;

/// The language of a starter project.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StarterLanguage {
    /// A server and a client that use the SDK's assertions.
    #[default]
    Rust,
    /// An HTTP server, built with your Go toolchain.
    Go,
    /// An HTTP server that runs on Debian's Python.
    Python,
    /// An HTTP server that runs on Debian's Node.js.
    #[value(alias = "nodejs", alias = "javascript")]
    Node,
}

struct StarterServer {
    /// The path and text of its source.
    source: (&'static str, &'static str),
    /// The keys of its guest.
    guest: [&'static str; 3],
    /// The statement that fixes its bug.
    fix: &'static str,
}

const GO: StarterServer = StarterServer {
    source: ("server/main.go", include_str!("servers/main.go")),
    guest: [
        r#"packages "busybox""#,
        r#"file "/bin/server" from="server" build="CGO_ENABLED=0 go build -o $OUT .""#,
        r#"command "/bin/server""#,
    ],
    fix: "must(s.log.Sync())",
};

const PYTHON: StarterServer = StarterServer {
    source: ("server.py", include_str!("servers/server.py")),
    guest: [
        r#"packages "python3""#,
        r#"file "/srv/server.py" from="server.py""#,
        r#"command "python3" "/srv/server.py""#,
    ],
    fix: "os.fsync(log.fileno())",
};

const NODE: StarterServer = StarterServer {
    source: ("server.js", include_str!("servers/server.js")),
    guest: [
        r#"packages "nodejs""#,
        r#"file "/srv/server.js" from="server.js""#,
        r#"command "node" "/srv/server.js""#,
    ],
    fix: "fs.fsyncSync(log);",
};

/// The paths and contents of a project's own files, or `None` for the project with the SDK.
pub(super) fn files(name: &str, language: StarterLanguage) -> Option<Vec<(PathBuf, String)>> {
    let StarterServer {
        source: (path, text),
        guest,
        fix,
    } = match language {
        StarterLanguage::Rust => return None,
        StarterLanguage::Go => GO,
        StarterLanguage::Python => PYTHON,
        StarterLanguage::Node => NODE,
    };
    let guest = guest.map(|key| format!("        {key}")).join("\n");
    let scenario = include_str!("servers/scenario.kdl").replace("GUEST", &guest);
    let readme = include_str!("servers/README.md")
        .replace("SOURCE", path)
        .replace("FIX", fix);
    let mut files = vec![
        (format!("{name}.kdl").into(), scenario.replace("NAME", name)),
        ("README.md".into(), readme.replace("NAME", name)),
        (path.into(), text.to_owned()),
        (
            ".github/workflows/chaosrun.yml".into(),
            include_str!("workflow.yml").replace("NAME", name),
        ),
        (".gitignore".into(), "/chaosrun-out\n".to_owned()),
    ];
    if language == StarterLanguage::Go {
        files.push((
            "server/go.mod".into(),
            "module server\n\ngo 1.19\n".to_owned(),
        ));
    }
    Some(files)
}
