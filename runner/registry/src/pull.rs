//! Pulls the linux/amd64 image of a reference into a tar file with the OCI image layout.
//!
//! Plans hold the hash of that file, so its bytes depend on nothing but the image's manifest.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use oci_spec::distribution::Reference;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::RepositoryClient;
use crate::host::MAX_DOCUMENT_BYTES;
use crate::manifest::{
    CONFIG_TYPES, ContentDescriptor, OCI_MANIFEST_TYPE, PulledIndex, PulledManifest,
};
use crate::name::ContentDigest;
use crate::retry::PullFailure::{self, Content, Missing};

/// The only platform that guests can have.
pub(crate) const PLATFORM: &str = "linux/amd64";
const MAX_IMAGE_GIB: u64 = 32;
const MAX_INDEX_DEPTH: usize = 4;
const TAGS_SHOWN: usize = 10;
const BLOCK: usize = 512;

/// The manifest or index of `digest`, or else of the image's tag.
pub(crate) fn top_manifest(
    client: &mut RepositoryClient<'_>,
    image: &Reference,
    digest: Option<&ContentDigest>,
) -> Result<Vec<u8>, PullFailure> {
    let name = digest.map_or(image.tag().unwrap_or("latest").into(), ToString::to_string);
    match client.manifest(&name) {
        Err(failure) if failure.status() == Some(404) => {}
        other => return other,
    }
    if digest.is_some() {
        return Err(Missing(format!("the registry does not have {name}")));
    }
    let mut tags = client.tags().unwrap_or_default();
    if tags.is_empty() {
        return Err(Missing("the registry has no such image".into()));
    }
    let shared_prefix = |tag: &str| {
        tag.bytes()
            .zip(name.bytes())
            .take_while(|(a, b)| a == b)
            .count()
    };
    tags.sort_by_cached_key(|tag| {
        (
            std::cmp::Reverse(shared_prefix(tag)),
            tag.len(),
            tag.clone(),
        )
    });
    tags.dedup();
    let more = if tags.len() > TAGS_SHOWN {
        " and more"
    } else {
        ""
    };
    tags.truncate(TAGS_SHOWN);
    Err(Missing(format!(
        "no such tag; the repository has {}{more}",
        tags.join(", ")
    )))
}

/// Writes the image that `top` describes or lists.
pub(crate) fn write_archive(
    client: &mut RepositoryClient<'_>,
    top: Vec<u8>,
    path: &Path,
    progress: &dyn Fn(&str),
) -> Result<(), PullFailure> {
    let bytes = platform_manifest(client, top)?;
    let manifest: PulledManifest = parse(&bytes, "manifest")?;
    let blobs = blobs_of(&manifest)?;
    let total: u64 = blobs.iter().map(|(_, size)| size).sum();
    progress(&format!("{:.1} MiB", total as f64 / f64::from(1 << 20)));

    let digest = ContentDigest::of(&bytes);
    let media_type = Value::from(manifest.media_type.as_deref().unwrap_or(OCI_MANIFEST_TYPE));
    let index = format!(
        r#"{{"schemaVersion":2,"manifests":[{{"mediaType":{media_type},"digest":"{digest}","size":{}}}]}}"#,
        bytes.len()
    );
    let mut file = &File::create_new(path)?;
    for (name, content) in [
        ("oci-layout", &br#"{"imageLayoutVersion":"1.0.0"}"#[..]),
        ("index.json", index.as_bytes()),
        (&digest.layout_path(), &bytes),
    ] {
        start_entry(file, name, content.len() as u64)?;
        file.write_all(content)?;
    }
    for (position, (digest, size)) in blobs.into_iter().enumerate() {
        let start = start_entry(file, &digest.layout_path(), size)?;
        client.blob(&digest, size, file)?;
        if position == 0 {
            let mut config = vec![0; size as usize];
            file.read_exact_at(&mut config, start)?;
            let config: Value = parse(&config, "configuration")?;
            let platform = platform_name(&config["os"], &config["architecture"]);
            if platform != PLATFORM {
                return Err(Content(format!("it is for {platform}, not {PLATFORM}")));
            }
        }
    }
    pad(file)?;
    Ok(file.write_all(&[0; 2 * BLOCK])?)
}

/// `OS/ARCHITECTURE`. An image that leaves them out runs anywhere.
pub(crate) fn platform_name(os: &Value, architecture: &Value) -> String {
    [(os, "linux"), (architecture, "amd64")]
        .map(|(value, default)| {
            value
                .as_str()
                .filter(|text| !text.is_empty())
                .unwrap_or(default)
        })
        .join("/")
}

/// Whether a pulled archive has a blob with this digest.
pub(crate) fn has_blob(archive: &Path, digest: &ContentDigest) -> io::Result<bool> {
    let mut archive = tar::Archive::new(File::open(archive)?);
    let mut entries = archive.entries_with_seek()?.map_while(Result::ok);
    Ok(entries.any(|entry| entry.path_bytes() == digest.layout_path().as_bytes()))
}

fn platform_manifest(
    client: &mut RepositoryClient<'_>,
    mut bytes: Vec<u8>,
) -> Result<Vec<u8>, PullFailure> {
    for _ in 0..=MAX_INDEX_DEPTH {
        if parse::<Value>(&bytes, "manifest")?["manifests"].is_null() {
            return Ok(bytes);
        }
        let digest = select_platform(&parse(&bytes, "index")?)?;
        bytes = client.manifest(&digest.to_string())?;
    }
    Err(Content(format!(
        "its indexes are nested more than {MAX_INDEX_DEPTH} deep"
    )))
}

/// The entry that needs the fewest CPU features, or else one without a platform.
fn select_platform(index: &PulledIndex) -> Result<ContentDigest, PullFailure> {
    let mut others = BTreeSet::new();
    let mut candidates = Vec::new();
    for entry in index.manifests.iter().filter(|entry| is_image(entry)) {
        let Some(platform) = &entry.platform else {
            candidates.push(((true, ""), entry));
            continue;
        };
        let name = format!("{}/{}", platform.os, platform.architecture);
        if name == PLATFORM {
            candidates.push(((false, platform.variant.as_deref().unwrap_or("v1")), entry));
        }
        others.insert(name);
    }
    match candidates.into_iter().min_by_key(|(rank, _)| *rank) {
        Some((_, entry)) => entry.digest.clone().try_into().map_err(Content),
        None if others.is_empty() => Err(Content("its index lists no images".into())),
        None => Err(Content(format!(
            "it is for {}, not {PLATFORM}",
            Vec::from_iter(others).join(", ")
        ))),
    }
}

/// False for attestations, signatures and other artifacts.
fn is_image(entry: &ContentDescriptor) -> bool {
    let mut annotations = entry.annotations.iter().flatten();
    entry.artifact_type.as_deref().is_none_or(is_image_config)
        && !annotations.any(|(key, _)| key == "vnd.docker.reference.type")
}

fn is_image_config(media_type: &str) -> bool {
    CONFIG_TYPES.contains(&media_type)
}

/// The digests and sizes of the configuration and then of the distinct layers.
fn blobs_of(manifest: &PulledManifest) -> Result<Vec<(ContentDigest, u64)>, PullFailure> {
    let config = &manifest.config;
    if !is_image_config(&config.media_type) {
        return Err(Content(format!(
            "it is not a container image but {}",
            config.media_type
        )));
    }
    if config.size > MAX_DOCUMENT_BYTES as i64 {
        return Err(Content("its configuration is larger than 4 MiB".into()));
    }
    let (mut blobs, mut seen, mut total) = (Vec::new(), BTreeSet::new(), 0);
    for blob in [config]
        .into_iter()
        .chain(&manifest.layers)
        .filter(|blob| seen.insert(&blob.digest))
    {
        let size = u64::try_from(blob.size)
            .map_err(|_| Content("its manifest has a negative size".into()))?;
        total += size;
        if total > MAX_IMAGE_GIB << 30 {
            return Err(Content(format!("it is larger than {MAX_IMAGE_GIB} GiB")));
        }
        blobs.push((blob.digest.clone().try_into().map_err(Content)?, size));
    }
    Ok(blobs)
}

fn parse<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, PullFailure> {
    serde_json::from_slice(bytes)
        .map_err(|error| Content(format!("its {what} is invalid: {error}")))
}

/// Writes the header of a tar entry, and returns the offset of the content.
fn start_entry(mut file: &File, name: &str, size: u64) -> io::Result<u64> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_cksum();
    pad(file)?;
    file.write_all(header.as_bytes())?;
    file.stream_position()
}

fn pad(mut file: &File) -> io::Result<()> {
    let end = file.stream_position()? as usize;
    file.write_all(&[0; BLOCK][..end.next_multiple_of(BLOCK) - end])
}
