//! Parser for Docker and OCI manifests, which name an image's configuration and layers.

use serde::Deserialize;

use super::archive::TarIndex;

/// The manifest that `docker save` writes.
const DOCKER_MANIFEST: &str = "manifest.json";
/// The entry point of an OCI image layout.
const OCI_INDEX: &str = "index.json";
/// The deepest nesting of OCI image indexes that is followed.
const INDEX_DEPTH_MAX: usize = 4;

/// The archive members that make up an image.
#[derive(Deserialize)]
pub(super) struct ImageMembers {
    /// The image configuration, with the entry point and environment.
    #[serde(rename = "Config")]
    pub(super) config: String,
    /// The layers, the lowest first.
    #[serde(rename = "Layers")]
    pub(super) layers: Vec<String>,
}

/// A reference to another member by its hash.
#[derive(Deserialize)]
struct OciDescriptor {
    digest: String,
    platform: Option<OciPlatform>,
}

#[derive(Deserialize)]
struct OciPlatform {
    architecture: String,
    os: String,
}

/// An OCI image index (`manifests`) or image manifest (`config` and `layers`).
#[derive(Deserialize)]
struct OciManifest {
    #[serde(default)]
    manifests: Vec<OciDescriptor>,
    config: Option<OciDescriptor>,
    #[serde(default)]
    layers: Vec<OciDescriptor>,
}

/// Finds the only image in an archive.
pub(super) fn image(archive: &TarIndex) -> Result<ImageMembers, String> {
    if archive.has(DOCKER_MANIFEST) {
        let images: Vec<ImageMembers> = archive.json(DOCKER_MANIFEST)?;
        return exactly_one(images);
    }
    if !archive.has(OCI_INDEX) {
        return Err(format!(
            "the archive has neither `{DOCKER_MANIFEST}` nor `{OCI_INDEX}`"
        ));
    }
    let mut name = OCI_INDEX.to_owned();
    for _ in 0..INDEX_DEPTH_MAX {
        let manifest: OciManifest = archive.json(&name)?;
        if let Some(config) = manifest.config {
            return Ok(ImageMembers {
                config: blob_path(&config),
                layers: manifest.layers.iter().map(blob_path).collect(),
            });
        }
        // Skip other platforms, and build attestations, whose platform is `unknown`.
        let fits = |descriptor: &OciDescriptor| match &descriptor.platform {
            Some(platform) => platform.architecture == "amd64" && platform.os == "linux",
            None => true,
        };
        let images: Vec<OciDescriptor> = manifest.manifests.into_iter().filter(fits).collect();
        name = blob_path(&exactly_one(images)?);
    }
    Err("the image indexes are nested too deeply".to_owned())
}

fn exactly_one<T>(mut images: Vec<T>) -> Result<T, String> {
    match (images.pop(), images.len()) {
        (Some(image), 0) => Ok(image),
        (None, _) => Err("the archive has no image for x86-64 Linux".to_owned()),
        (Some(_), others) => Err(format!(
            "the archive has {} images; save only one",
            others + 1
        )),
    }
}

/// The path of a blob in an OCI image layout.
fn blob_path(descriptor: &OciDescriptor) -> String {
    format!("blobs/{}", descriptor.digest.replacen(':', "/", 1))
}
