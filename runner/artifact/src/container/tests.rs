use std::io::Write;
use std::path::PathBuf;

use serde_json::json;
use tar::{Builder, EntryType, Header};

use super::*;
use crate::initrd::FsNode;

/// An entry of a test layer.
enum LayerEntry<'a> {
    File(&'a str, &'a str),
    Directory(&'a str),
    Symlink(&'a str, &'a str),
    Link(&'a str, &'a str),
}
use LayerEntry::{Directory, File as Put, Link, Symlink};

fn header(kind: EntryType, length: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(length as u64);
    header.set_mode(0o750);
    header.set_uid(7);
    header.set_gid(8);
    header
}

fn layer(steps: &[LayerEntry<'_>]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for step in steps {
        match step {
            Put(path, content) => {
                let mut header = header(EntryType::Regular, content.len());
                (archive.append_data(&mut header, path, content.as_bytes())).unwrap();
            }
            Directory(path) => {
                let mut header = header(EntryType::Directory, 0);
                archive.append_data(&mut header, path, &[][..]).unwrap();
            }
            Symlink(path, target) => {
                let mut header = header(EntryType::Symlink, 0);
                archive.append_link(&mut header, path, target).unwrap();
            }
            Link(path, target) => {
                let mut header = header(EntryType::Link, 0);
                archive.append_link(&mut header, path, target).unwrap();
            }
        }
    }
    archive.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// An archive with these members.
fn archive(members: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (name, content) in members {
        let mut header = header(EntryType::Regular, content.len());
        (archive.append_data(&mut header, name, content.as_slice())).unwrap();
    }
    archive.into_inner().unwrap()
}

fn configuration() -> Vec<u8> {
    let config = json!({
        "Entrypoint": ["/entry"], "Cmd": ["serve"], "Env": ["A=b=c", "PATH=/bin"],
        "User": "db", "WorkingDir": "/srv",
    });
    json!({"architecture": "amd64", "os": "linux", "config": config})
        .to_string()
        .into_bytes()
}

/// An image as `docker save` writes it.
fn docker(layers: &[Vec<u8>]) -> Vec<u8> {
    let names: Vec<String> = (0..layers.len())
        .map(|n| format!("{n}/layer.tar"))
        .collect();
    let manifest = json!([{"Config": "c.json", "RepoTags": null, "Layers": names}]);
    let mut members = vec![
        ("manifest.json", manifest.to_string().into_bytes()),
        ("c.json", configuration()),
    ];
    members.extend(names.iter().map(String::as_str).zip(layers.iter().cloned()));
    archive(&members)
}

fn read_bytes(bytes: &[u8]) -> Result<Initrd, ArtifactError> {
    let dir = tempfile::tempdir().unwrap();
    let path: PathBuf = dir.path().join("app.tar");
    std::fs::write(&path, bytes).unwrap();
    read(&path, dir.path(), None, true)
}

fn error_message(bytes: &[u8]) -> String {
    read_bytes(bytes).unwrap_err().to_string()
}

fn paths(tree: &Initrd) -> Vec<String> {
    let path = |(path, _)| String::from_utf8(<[u8]>::to_vec(path)).unwrap();
    let all = tree.entries().map(path);
    all.filter(|path| !path.starts_with(".chaosrun")).collect()
}

#[test]
fn layers_add_replace_and_remove() {
    let below = layer(&[
        Directory("./usr/"),
        Directory("usr/bin/"),
        Put("usr/bin/tool", "1"),
        Symlink("bin", "usr/bin"),
        Put("etc/old", "old"),
        Put("etc/kept", "kept"),
        Put("cache/a/b", "b"),
        Put("thing", "a file"),
    ]);
    let above = layer(&[
        // Written through a symbolic link of the lower layer.
        Put("bin/tool", "2"),
        Link("bin/again", "bin/tool"),
        Put("etc/.wh.old", ""),
        Put("cache/new", "new"),
        Put("cache/.wh..wh..opq", ""),
    ]);
    // Replacing a file with a directory needs an explicit directory entry.
    let inside = Put("thing/inside", "now a directory");
    let why = error_message(&docker(&[below.clone(), layer(&[inside])]));
    assert!(why.contains("`thing`"), "{why}");
    let last = layer(&[Directory("thing"), Put("thing/inside", "now a directory")]);
    let tree = read_bytes(&docker(&[below, above, last])).unwrap();
    assert_eq!(
        paths(&tree),
        [
            "bin",
            "cache",
            "cache/new",
            "etc",
            "etc/kept",
            "thing",
            "thing/inside",
            "usr",
            "usr/bin",
            "usr/bin/again",
            "usr/bin/tool"
        ]
    );
    assert_eq!(tree.content("usr/bin/tool"), Some(&b"2"[..]));
    assert_eq!(tree.content("usr/bin/again"), Some(&b"2"[..]));
    let tool = tree.get(b"usr/bin/tool").unwrap();
    assert_eq!((tool.mode, tool.owner), (0o750, (7, 8)));
    assert!(matches!(&tree.get(b"bin").unwrap().node, FsNode::Symlink(to) if to == b"usr/bin"));
}

#[test]
fn settings_are_those_of_the_image() {
    let tree = read_bytes(&gzip(&docker(&[layer(&[Put("a", "a")])]))).unwrap();
    let settings: ContainerSettings =
        serde_json::from_slice(tree.content(SETTINGS).unwrap()).unwrap();
    assert_eq!(settings.entrypoint, ["/entry"]);
    assert_eq!(settings.command, ["serve"]);
    assert_eq!(settings.env["A"], "b=c");
    assert_eq!(
        (settings.user.as_str(), settings.directory.as_str()),
        ("db", "/srv")
    );
}

#[test]
fn the_layout_of_the_open_container_initiative_is_read() {
    let reference = |digest: &str| json!({"digest": format!("sha256:{digest}")});
    let mut other = reference("other");
    other["platform"] = json!({"architecture": "arm64", "os": "linux"});
    let mut own = reference("list");
    own["platform"] = json!({"architecture": "amd64", "os": "linux"});
    let bytes = |value: serde_json::Value| value.to_string().into_bytes();
    let list = json!({"manifests": [reference("image")]});
    let image = json!({"config": reference("config"), "layers": [reference("layer")]});
    let members = [
        ("oci-layout", Vec::new()),
        ("index.json", bytes(json!({"manifests": [other, own]}))),
        ("blobs/sha256/list", bytes(list)),
        ("blobs/sha256/image", bytes(image)),
        ("blobs/sha256/config", configuration()),
        ("blobs/sha256/layer", gzip(&layer(&[Put("a", "a")]))),
    ];
    assert_eq!(paths(&read_bytes(&archive(&members)).unwrap()), ["a"]);
    let without = archive(&members[..5]);
    assert!(error_message(&without).contains("`blobs/sha256/layer`, which is missing"));
}

#[test]
fn xz_and_bzip2_archives_are_read() {
    let plain = docker(&[layer(&[Put("a", "a")])]);
    let (mut xz, mut bz) = (Vec::new(), Vec::new());
    std::io::copy(&mut liblzma::read::XzEncoder::new(&plain[..], 1), &mut xz).unwrap();
    std::io::copy(
        &mut bzip2::read::BzEncoder::new(&plain[..], bzip2::Compression::fast()),
        &mut bz,
    )
    .unwrap();
    for bytes in [xz, bz] {
        assert_eq!(paths(&read_bytes(&bytes).unwrap()), ["a"]);
    }
}

#[test]
fn a_tag_selects_from_an_unpacked_archive_and_digests_are_verified() {
    let blob = format!("blobs/sha256/{}", "0".repeat(64));
    let image =
        |config, tag, layer| json!({"Config": config, "RepoTags": [tag], "Layers": [layer]});
    let manifest = json!([
        image("1", "shop/app:1", "layer"),
        image("2", "shop/app:2", blob.as_str())
    ]);
    let files = layer(&[Put("a", "a")]);
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
    for (name, bytes) in [
        ("manifest.json", manifest.to_string().into_bytes()),
        ("1", configuration()),
        ("2", configuration()),
        ("layer", files.clone()),
        (&blob, files),
    ] {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    let open = |tag| read(dir.path(), dir.path(), tag, true).map_err(|error| error.to_string());
    assert_eq!(paths(&open(Some("app:1")).unwrap()), ["a"]);
    assert!(open(Some("app:2")).unwrap_err().contains("its digest is"));
    assert!(
        open(None)
            .unwrap_err()
            .contains("`image-tag`: shop/app:1, shop/app:2")
    );
}

#[test]
fn invalid_images_are_refused_with_the_reason() {
    assert!(error_message(b"").contains("neither `manifest.json` nor `index.json`"));
    assert!(error_message(&[7; 2000]).contains("not a tar archive"));
    assert!(error_message(&gzip(b"x")).contains("cannot be used"));
    let two = json!([{"Config": "a", "Layers": []}, {"Config": "b", "Layers": []}]);
    let two = archive(&[("manifest.json", two.to_string().into_bytes())]);
    assert!(
        error_message(&two).contains("2 images"),
        "{}",
        error_message(&two)
    );
    let cut = docker(&[gzip(&layer(&[Put("a", "a")]))[..40].to_vec()]);
    assert!(
        error_message(&cut).contains("damaged"),
        "{}",
        error_message(&cut)
    );
    let loops = layer(&[Symlink("a", "b"), Symlink("b", "a"), Put("a/x", "x")]);
    assert!(error_message(&docker(&[loops])).contains("too many symbolic links"));
    let out = layer(&[Symlink("up", "../../.."), Put("up/x", "x")]);
    assert_eq!(paths(&read_bytes(&docker(&[out])).unwrap()), ["up", "x"]);
}

#[test]
fn damaged_archives_are_errors_and_not_panics() {
    let good = docker(&[gzip(&layer(&[Put("a", "a"), Link("b", "a")]))]);
    for at in (0..good.len()).step_by(7) {
        let mut bad = good.clone();
        bad[at] ^= 0x41;
        let _ = read_bytes(&bad);
        let _ = read_bytes(&good[..at]);
    }
}
