//! Container images and Debian's archive.

use chaosrun_artifact::fuzz;
use serde_json::json;
use tar::{Builder, EntryType, Header};

use super::{FuzzResult, SEPARATOR, split_parts};

/// Builds a tar file with correct sizes and checksums. An entry is a type flag and a name, then a line with
/// the content or the link's target. The flag `!` introduces a raw header instead.
pub fn tar_of(entries: &[&[u8]]) -> Vec<u8> {
    let fill = |field: &mut [u8], bytes: &[u8]| {
        field
            .iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to = *from)
    };
    let mut tar = Builder::new(Vec::new());
    for (&flag, rest) in entries.iter().filter_map(|entry| entry.split_first()) {
        let mut lines = rest.splitn(2, |byte| *byte == b'\n');
        let [name, mut content] = [(); 2].map(|()| lines.next().unwrap_or_default());
        let (mut header, kind) = (Header::new_gnu(), EntryType::new(flag));
        if kind.is_symlink() || kind.is_hard_link() {
            fill(
                &mut header.as_old_mut().linkname,
                std::mem::take(&mut content),
            );
        }
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        match flag {
            b'!' => fill(header.as_mut_bytes(), name),
            _ => fill(&mut header.as_old_mut().name, name),
        }
        header.set_cksum();
        tar.append(&header, content).expect("write to memory");
    }
    tar.into_inner().expect("write to memory")
}

/// The entry of a file that is one hole of `size` bytes.
pub fn sparse_entry(size: u64) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_path("sparse").expect("the path is short");
    header.set_entry_type(EntryType::GNUSparse);
    header.set_mode(0o644);
    header.set_size(0);
    let gnu = header.as_gnu_mut().expect("the header is GNU's");
    gnu.set_real_size(size);
    gnu.sparse[0].set_offset(size);
    gnu.sparse[0].set_length(0);
    [b"!", &header.as_bytes()[..]].concat()
}

/// The input's parts are tar entries. An empty one starts the next layer.
pub fn layers(input: &[u8]) -> FuzzResult {
    let layers = Vec::from_iter(
        split_parts(input)
            .split(|entry| entry.is_empty())
            .map(tar_of),
    );
    fuzz::apply_layers(&layers).map(drop)
}

pub fn layer_seeds() -> Vec<Vec<u8>> {
    let entries = [
        "5a",
        "xpax\n25 SCHILY.xattr.user.a=b\n",
        "0a/f\ntext",
        "2l\n/a",
        "1l/h\na/f",
        "3c",
        "4b",
        "6p",
        "Llong\nd/e/f",
        "0short",
        "",
        "0a/.wh.f",
        "0d/g",
        "0d/.wh..wh..opq",
        "2a/u\n../d",
        "0l/u/x",
        "5c",
    ];
    vec![
        entries.map(str::as_bytes).join(SEPARATOR),
        sparse_entry(4096),
    ]
}

pub fn root_disk(input: &[u8]) -> FuzzResult {
    fuzz::read_root_disk(input)
}

pub fn root_disk_seeds() -> Vec<Vec<u8>> {
    vec![fuzz::sample_root_disk().expect("a temporary file can be written")]
}

/// The input's parts are the tar entries of an archive.
pub fn image(input: &[u8]) -> FuzzResult {
    fuzz::read_image(&tar_of(&split_parts(input)))
}

/// The blobs have short names, because a name of 64 digits is verified as a digest.
pub fn image_seeds() -> Vec<Vec<u8>> {
    let file = |name: &str, json: serde_json::Value| format!("0{name}\n{json}").into_bytes();
    let config = file(
        "blobs/sha256/c",
        json!({
            "architecture": "amd64", "os": "linux", "rootfs": {"diff_ids": ["sha255:0"]},
            "config": {
                "Entrypoint": ["a"], "Cmd": ["b"], "Env": ["A=b"], "User": "1:2", "StopSignal": "SIGRTMIN+3",
                "Volumes": {"/data": {}}, "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Timeout": 1},
            },
        }),
    );
    let layer = tar_of(&[b"0opt/antithesis/test/v1/a/first_a"]);
    let layer = [
        b"0blobs/sha256/l\n".to_vec(),
        zstd::bulk::compress(&layer, 1).expect("compress"),
    ]
    .concat();
    let docker =
        json!([{"Config": "blobs/sha256/c", "Layers": ["d/layer.tar"], "RepoTags": ["app:1"]}]);
    let index = json!({"manifests": [{
        "digest": "sha256:m", "platform": {"architecture": "amd64", "os": "linux"},
        "annotations": {"io.containerd.image.name": "library/app:1"},
    }]});
    let manifest = json!({"config": {"digest": "sha256:c"}, "layers": [{"digest": "sha256:l"}]});
    let docker = [
        file("manifest.json", docker),
        b"2d/layer.tar\n../blobs/sha256/l".to_vec(),
    ];
    let oci = [file("index.json", index), file("blobs/sha256/m", manifest)];
    [docker, oci]
        .map(|own| {
            [own, [config.clone(), layer.clone()]]
                .concat()
                .join(SEPARATOR)
        })
        .into()
}

/// The input is a package, a Release file or a package list.
pub fn debian(input: &[u8]) -> FuzzResult {
    let text = || String::from_utf8_lossy(input);
    match input.first() {
        Some(b'!') => Ok(fuzz::read_package(input).map(drop)?),
        Some(b'-') => fuzz::read_release(&text()),
        _ => fuzz::resolve_packages(&text()),
    }
}

/// A package with one file, whose content is `text`.
pub fn package() -> Vec<u8> {
    let script =
        b"0./postinst\nupdate-alternatives --install /bin/a a /bin/b 10 \\\n --slave /c c /d\n";
    let data = zstd::bulk::compress(&tar_of(&[b"0./usr/a\ntext"]), 1).expect("compress");
    let mut package = ar::Builder::new(Vec::new());
    for (name, content) in [
        ("debian-binary", b"2.0\n".to_vec()),
        ("_odd", vec![1]),
        ("control.tar", tar_of(&[script])),
        ("data.tar.zst/", data),
    ] {
        package
            .append(
                &ar::Header::new(name.into(), content.len() as u64),
                &content[..],
            )
            .expect("write to memory");
    }
    package.into_inner().expect("write to memory")
}

/// The signature is well formed, but made by no key.
const RELEASE: &str = "-----BEGIN PGP SIGNED MESSAGE-----
Hash: SHA256

Suite: stable
Valid-Until: Sat, 01 Jan 2000 00:00:00 UTC
SHA256:
 00 12 main/binary-amd64/Packages.xz
-----BEGIN PGP SIGNATURE-----

whMEAQEIAAYFAgAAAAEAAAAAAAEB
-----END PGP SIGNATURE-----
";

pub fn debian_seeds() -> Vec<Vec<u8>> {
    let stanzas = [
        (
            "a",
            "1:2.0~rc1-3",
            "Depends: b:any (>= 1.0),\n x | v (<< 3) [amd64]",
        ),
        ("b", "1.0+b1", "Pre-Depends: a (>> 1)"),
        ("b", "0.9", "Priority: optional"),
        ("c", "1", "Provides: v (= 2), w"),
    ];
    let list = stanzas.map(|(name, version, more)| {
        format!(
            "Package: {name}\nVersion: {version}\nArchitecture: all\nSize: 1\nFilename: f\n{more}\n"
        )
    });
    vec![package(), RELEASE.into(), list.join("\n").into()]
}
