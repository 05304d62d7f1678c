//! Which of an archive's members make up the image.

use serde::Deserialize;

use super::archive::TarIndex;

/// What Docker writes about each image.
const DOCKER_MANIFEST: &str = "manifest.json";
/// What the image layout begins with.
const OCI_INDEX: &str = "index.json";
/// How deep lists of images may lie in each other.
const INDEX_DEPTH_MAX: usize = 4;

/// The members of an image.
#[derive(Deserialize)]
pub(super) struct ImageMembers {
    /// The one that says what is started how.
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

/// A list of images, or one image.
#[derive(Deserialize)]
struct OciManifest {
    #[serde(default)]
    manifests: Vec<OciDescriptor>,
    config: Option<OciDescriptor>,
    #[serde(default)]
    layers: Vec<OciDescriptor>,
}

/// Finds the one image of an archive.
pub(super) fn image(archive: &TarIndex) -> Result<ImageMembers, String> {
    if archive.has(DOCKER_MANIFEST) {
        let images: Vec<ImageMembers> = archive.json(DOCKER_MANIFEST)?;
        return exactly_one(images);
    }
    if !archive.has(OCI_INDEX) {
        return Err(format!(
            "it has neither `{DOCKER_MANIFEST}` nor `{OCI_INDEX}`"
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
        // Beside images there can be notes on how they were built, which are for no platform.
        let fits = |descriptor: &OciDescriptor| match &descriptor.platform {
            Some(platform) => platform.architecture == "amd64" && platform.os == "linux",
            None => true,
        };
        let images: Vec<OciDescriptor> = manifest.manifests.into_iter().filter(fits).collect();
        name = blob_path(&exactly_one(images)?);
    }
    Err("its lists of images lie too deep in each other".to_owned())
}

fn exactly_one<T>(mut images: Vec<T>) -> Result<T, String> {
    match (images.pop(), images.len()) {
        (Some(image), 0) => Ok(image),
        (None, _) => Err("it has no image for x86-64 Linux".to_owned()),
        (Some(_), others) => Err(format!("it has {} images; save one alone", others + 1)),
    }
}

/// Where the layout has something.
fn blob_path(descriptor: &OciDescriptor) -> String {
    format!("blobs/{}", descriptor.digest.replacen(':', "/", 1))
}
