//! Debian kernels through apt. The tests publish small packages with the layouts of several Debian
//! releases in a local archive, which a private apt configuration points to. Nothing is downloaded.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use chaosrun_test_support::{ScratchDir, write_file};

use super::{TestDir, assert_exit, stderr, stdout};

/// A test host with a private apt configuration.
struct AptHost {
    dir: TestDir,
}

/// A package's name, version, dependencies and files. Each file contains its own path and the
/// version.
struct Package<'a>(&'a str, &'a str, &'a str, &'a [&'a str]);

impl AptHost {
    /// Creates a host whose only apt source is the suite `old` of the local archive.
    fn new() -> Self {
        let dir = TestDir::new();
        for part in [
            "etc/sources",
            "state/lists/partial",
            "state/auxfiles",
            "cache/archives/partial",
        ] {
            fs::create_dir_all(dir.path("apt").join(part)).unwrap();
        }
        let apt = dir.path("apt").display().to_string();
        fs::write(dir.path("apt/status"), "").unwrap();
        let config = format!(
            "Dir::State \"{apt}/state\";\nDir::State::status \"{apt}/status\";\n\
             Dir::Cache \"{apt}/cache\";\nDir::Etc::sourcelist \"/dev/null\";\n\
             Dir::Etc::sourceparts \"{apt}/etc/sources\";\nDir::Etc::parts \"/dev/null\";\n\
             APT::Architecture \"amd64\";\nAPT::Architectures {{ \"amd64\"; }};\n\
             APT::Sandbox::User \"root\";\n"
        );
        fs::write(dir.path("apt.conf"), config).unwrap();
        let source = format!(
            "deb [trusted=yes] copy:{} old main\n",
            dir.path("archive").display()
        );
        fs::write(dir.path("apt/etc/sources/own.list"), source).unwrap();
        Self { dir }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.dir.command(args);
        command.env("APT_CONFIG", self.dir.path("apt.conf"));
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Runs `apt-get update`.
    fn update(&self) {
        let mut command = Command::new("apt-get");
        command
            .args(["-qq", "update"])
            .env("APT_CONFIG", self.dir.path("apt.conf"));
        run(&mut command);
    }

    /// Publishes `packages` as a suite of the local archive.
    fn publish(&self, suite: &str, packages: &[Package<'_>]) {
        let archive = self.dir.path("archive");
        let dir = format!("dists/{suite}/main/binary-amd64");
        fs::create_dir_all(archive.join(&dir)).unwrap();
        fs::create_dir_all(archive.join("pool")).unwrap();
        let mut index = String::new();
        for package in packages {
            index += &self.package(package, &archive);
        }
        fs::write(archive.join(&dir).join("Packages"), &index).unwrap();
        let hash = sha256(&archive.join(&dir).join("Packages"));
        let release = format!(
            "Origin: Debian\nLabel: Debian\nSuite: {suite}\nCodename: {suite}\n\
             Date: Thu, 01 Jan 2026 00:00:00 UTC\nArchitectures: amd64\nComponents: main\n\
             SHA256:\n {hash} {} main/binary-amd64/Packages\n",
            index.len()
        );
        fs::write(archive.join(format!("dists/{suite}/Release")), release).unwrap();
    }

    /// Builds a package and returns its stanza.
    fn package(&self, package: &Package<'_>, archive: &Path) -> String {
        let Package(name, version, depends, files) = package;
        let root = ScratchDir::new();
        for file in *files {
            write_file(root.path().join(file), format!("{file} of {version}"));
        }
        let depends = match *depends {
            "" => String::new(),
            depends => format!("Depends: {depends}\n"),
        };
        let mut stanza = format!(
            "Package: {name}\nVersion: {version}\nArchitecture: amd64\nMaintainer: \
             Nobody <n@example.org>\n{depends}Description: x\n"
        );
        fs::create_dir(root.path().join("DEBIAN")).unwrap();
        fs::write(root.path().join("DEBIAN/control"), &stanza).unwrap();
        let file = format!("pool/{name}_{version}_amd64.deb");
        let path = archive.join(&file);
        run(Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Znone", "-b"])
            .args([root.path(), &path]));
        let size = fs::metadata(&path).unwrap().len();
        stanza += &format!(
            "Filename: {file}\nSize: {size}\nSHA256: {}\n\n",
            sha256(&path)
        );
        stanza
    }

    /// Returns the version, image content and module files of the cached kernel `name`.
    fn built(&self, name: &str) -> (String, String, Vec<String>) {
        let output = self.run(&["artifact", "list", "--json"]);
        let rows: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let row = rows
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["name"] == name);
        let row = row.unwrap_or_else(|| panic!("no {name}: {rows}"));
        let text = |key: &str| {
            row[key]
                .as_str()
                .unwrap_or_else(|| panic!("{row}"))
                .to_owned()
        };
        let modules = Path::new(&text("modules")).join("lib/modules");
        let mut files = Vec::new();
        let mut pending = vec![modules.clone()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                match path.is_dir() {
                    true => pending.push(path),
                    false => files.push(path.strip_prefix(&modules).unwrap().display().to_string()),
                }
            }
        }
        files.sort();
        (
            text("version"),
            fs::read_to_string(text("path")).unwrap(),
            files,
        )
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", stderr(&output));
}

fn sha256(path: &Path) -> String {
    let output = Command::new("sha256sum").arg(path).output().unwrap();
    stdout(&output).split(' ').next().unwrap().to_owned()
}

/// The packages of a kernel, each as name, version, dependencies and files.
type Kernel<'a> = Vec<(String, &'a str, String, Vec<String>)>;

const META: &str = "linux-image-cloud-amd64";

/// A kernel in one package plus its metapackage, as up to Debian 13.
fn single_package<'a>(abi: &str, version: &'a str) -> Kernel<'a> {
    let name = format!("linux-image-{abi}-cloud-amd64");
    let release = format!("{abi}-cloud-amd64");
    let files = vec![
        format!("boot/vmlinuz-{release}"),
        format!("lib/modules/{release}/kernel/a.ko"),
    ];
    vec![
        (
            META.to_owned(),
            version,
            format!("{name} (= {version})"),
            Vec::new(),
        ),
        (
            name,
            version,
            "kmod, linux-base (>= 4.3~)".to_owned(),
            files,
        ),
    ]
}

/// A kernel split into binary, modules and base packages, as after Debian 13.
fn split_packages<'a>(abi: &str, version: &'a str) -> Kernel<'a> {
    let kind = format!("{abi}-cloud-amd64");
    let dir = format!("usr/lib/modules/{kind}");
    let base = format!("linux-base-{kind} (= {version})");
    vec![
        (
            META.to_owned(),
            version,
            format!("linux-base-cloud-amd64 (= {version}), linux-image-{kind} (= {version})"),
            Vec::new(),
        ),
        (
            "linux-base-cloud-amd64".to_owned(),
            version,
            base.clone(),
            Vec::new(),
        ),
        (
            format!("linux-image-{kind}"),
            version,
            format!(
                "dracut | initramfs-tools, {base}, linux-binary-{kind} (= \
                 {version}), linux-modules-{kind} (= {version})"
            ),
            vec!["usr/share/doc/nothing".to_owned()],
        ),
        (
            format!("linux-binary-{kind}"),
            version,
            base.clone(),
            vec![format!("{dir}/vmlinuz")],
        ),
        (
            format!("linux-modules-{kind}"),
            version,
            format!("kmod, {base}"),
            vec![format!("{dir}/kernel/a.ko.xz")],
        ),
        (
            format!("linux-base-{kind}"),
            version,
            String::new(),
            vec![format!("{dir}/modules.builtin")],
        ),
    ]
}

impl AptHost {
    fn publish_all(&self, suite: &str, kernels: &[Kernel<'_>]) {
        let packages: Vec<_> = kernels.iter().flatten().collect();
        let files: Vec<Vec<&str>> = packages
            .iter()
            .map(|p| p.3.iter().map(String::as_str).collect())
            .collect();
        let packages: Vec<Package<'_>> = packages
            .iter()
            .zip(&files)
            .map(|(p, files)| Package(&p.0, p.1, &p.2, files))
            .collect();
        self.publish(suite, &packages);
    }

    fn build(&self, name: &str) {
        let output = self.run(&["artifact", "build", name]);
        assert_exit(&output, 0, &[]);
    }
}

#[test]
fn a_kernel_is_taken_from_whichever_packages_have_it() {
    let host = AptHost::new();
    host.publish_all("old", &[single_package("6.1.0-9", "6.1.9-1")]);
    host.publish_all("new", &[split_packages("7.2.1+deb14", "7.2.1-1")]);
    // The host's package lists are empty, so chaosrun has to fetch its own.
    host.build("debian");
    let release = "6.1.0-9-cloud-amd64";
    let expected = (
        "6.1.9-1".to_owned(),
        format!("boot/vmlinuz-{release} of 6.1.9-1"),
        vec![format!("{release}/kernel/a.ko")],
    );
    assert_eq!(host.built("debian"), expected);

    host.build("debian:suite=new");
    let release = "7.2.1+deb14-cloud-amd64";
    let expected = (
        "7.2.1-1".to_owned(),
        format!("usr/lib/modules/{release}/vmlinuz of 7.2.1-1"),
        vec![
            format!("{release}/kernel/a.ko.xz"),
            format!("{release}/modules.builtin"),
        ],
    );
    assert_eq!(host.built("debian:suite=new"), expected);
}

#[test]
fn the_newest_matching_kernel_is_used_and_updates_are_listed() {
    let host = AptHost::new();
    let kernels = || {
        vec![
            single_package("6.1.0-9", "6.1.9-1"),
            single_package("6.1.0-10", "6.1.10-1"),
        ]
    };
    host.publish_all("old", &kernels());
    host.update();
    host.build("debian:version=6.1.9*");
    host.build("debian");
    assert_eq!(host.built("debian:version=6.1.9*").0, "6.1.9-1");
    assert_eq!(host.built("debian").0, "6.1.10-1");
    let list = |host: &AptHost| stdout(&host.run(&["artifact", "list"]));
    assert!(!list(&host).contains("is available"), "{}", list(&host));

    // `artifact list` fetches nothing: it reports an update only once the host's lists have it.
    host.publish_all(
        "old",
        &[kernels(), vec![single_package("6.1.0-11", "6.1.11-1")]].concat(),
    );
    assert!(!list(&host).contains("is available"), "{}", list(&host));
    host.update();
    let listing = list(&host);
    assert!(
        listing.contains("6.1.11-1 is available: chaosrun artifact build debian\n"),
        "{listing}"
    );
    assert_eq!(listing.matches("is available").count(), 1, "{listing}");
    host.build("debian");
    assert!(!list(&host).contains("is available"), "{}", list(&host));
}

#[test]
fn missing_versions_packages_and_suites_are_reported() {
    let host = AptHost::new();
    let mut parts = split_packages("7.2.1", "7.2.1-1");
    parts.retain(|package| !package.0.starts_with("linux-modules-"));
    host.publish_all("old", &[single_package("6.1.0-9", "6.1.9-1")]);
    host.publish_all("new", &[parts]);
    host.publish_all(
        "broken",
        &[vec![
            (
                META.to_owned(),
                "1-1",
                "linux-image-1-cloud-amd64".to_owned(),
                Vec::new(),
            ),
            (
                "linux-image-1-cloud-amd64".to_owned(),
                "1-1",
                String::new(),
                vec!["usr/x".to_owned()],
            ),
        ]],
    );
    for (name, expected) in [
        ("debian:version=6.2*", &["no_version", "6.1.9-1"][..]),
        (
            "debian:package=linux-image-none",
            &["no_package", "linux-image-none"],
        ),
        (
            "debian:suite=none",
            &["no_suite", "`none`", "linux-image-cloud-amd64"],
        ),
        (
            "debian:suite=new",
            &["missing_part", "linux-modules-7.2.1-cloud-amd64"],
        ),
        ("debian:suite=broken", &["bad_package", "neither boot/"]),
    ] {
        let output = host.run(&["artifact", "build", name]);
        assert_exit(&output, 69, expected);
    }
    for (name, expected) in [
        ("debian:colour=red", &["bad_choice", "`suite`"][..]),
        ("debian:suite=", &["bad_choice", "trixie"]),
    ] {
        let output = host.run(&["boot", name]);
        assert_exit(&output, 2, expected);
    }
    let output = host.run(&["artifact", "list"]);
    assert!(!stdout(&output).contains("debian:"), "{}", stdout(&output));
}

#[test]
fn a_plan_identifies_a_kernel_by_recipe_until_built_and_then_by_content() {
    let host = AptHost::new();
    host.publish_all("old", &[single_package("6.1.0-9", "6.1.9-1")]);
    host.publish_all("new", &[split_packages("7.2.1", "7.2.1-1")]);
    let text = "scenario \"s\" schema=1 {\n node \"n1\" { kernel \"debian\" suite=\"new\" }\n \
                node \"n2\" { kernel \"debian\" }\n \
                node \"n3\" { kernel \"debian:suite=new\" }\n run duration=\"1s\"\n}\n";
    fs::write(host.dir.path("s.kdl"), text).unwrap();
    let kernels = || {
        let output = host.run(&["plan", "s.kdl", "--json"]);
        let plans: serde_json::Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{error}: {} {}", stdout(&output), stderr(&output)));
        let plan = if plans.is_array() { &plans[0] } else { &plans };
        let plan = plan.get("plan").unwrap_or(plan);
        let [new, old, again] = [0, 1, 2].map(|node| plan["nodes"][node]["kernel"].clone());
        assert_eq!(new, again, "both spellings select the same kernel");
        [new, old]
    };
    let [new, old] = kernels();
    assert_eq!(new["name"], "debian");
    assert_eq!(new["choice"]["suite"], "new");
    assert_eq!(old.get("choice"), None);
    assert_eq!(new["image"]["by"], "recipe");
    assert_eq!(new["image"]["name"], "debian:suite=new");
    assert_ne!(new["image"]["blake3"], old["image"]["blake3"]);
    host.build("debian:suite=new");
    host.build("debian");
    let [new, old] = kernels();
    assert_eq!(new["image"]["by"], "content");
    assert_ne!(new["image"]["blake3"], old["image"]["blake3"]);
}
