//! Parser for Docker and OCI manifests, which name an image's configuration and layers.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::archive::ImageFiles;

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
    #[serde(rename = "RepoTags")]
    tags: Option<Vec<String>>,
}

/// A reference to another member by its hash.
#[derive(Deserialize)]
struct OciDescriptor {
    digest: String,
    platform: Option<OciPlatform>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct OciPlatform {
    architecture: String,
    os: String,
    variant: Option<String>,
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

/// The most manifests that are read.
const MANIFESTS_MAX: usize = 1024;
const NAME_ANNOTATIONS: [&str; 2] = [
    "io.containerd.image.name",
    "org.opencontainers.image.ref.name",
];

/// Finds the image for x86-64 Linux that has this tag, or the only one.
pub(super) fn image(archive: &ImageFiles, tag: Option<&str>) -> Result<ImageMembers, String> {
    let mut images = Vec::new();
    if archive.has(DOCKER_MANIFEST) {
        images = archive.json(DOCKER_MANIFEST)?;
    } else if !archive.has(OCI_INDEX) {
        return Err(format!(
            "the archive has neither `{DOCKER_MANIFEST}` nor `{OCI_INDEX}`"
        ));
    }
    let fits = |image: &ImageMembers| {
        archive
            .json::<OciPlatform>(&image.config)
            .is_ok_and(|it| it.fits())
    };
    // Docker's manifest may list only the platform of the host that saved the archive.
    if archive.has(OCI_INDEX) && !images.iter().any(fits) {
        images.extend(oci_images(archive)?);
    }
    // Otherwise the configuration gives a better error.
    if images.iter().any(fits) {
        images.retain(fits);
    }
    let known =
        Vec::from_iter(images.iter().flat_map(|image| image.tags.clone()).flatten()).join(", ");
    if let Some(tag) = tag {
        let matches = |name: &String| {
            name.strip_suffix(tag)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
        };
        images.retain(|image| image.tags.iter().flatten().any(matches));
    }
    images.sort_by(|a, b| a.config.cmp(&b.config));
    images.dedup_by(|a, b| a.config == b.config);
    match (images.len(), images.pop(), tag) {
        (1, Some(image), _) => Ok(image),
        (0, _, Some(tag)) => Err(format!(
            "the archive has no image `{tag}`; its tags are: {known}"
        )),
        (0, _, None) => Err("the archive has no image for x86-64 Linux".to_owned()),
        (count, ..) => Err(format!(
            "the archive has {count} images; choose one with `image-tag`: {known}"
        )),
    }
}

impl OciPlatform {
    fn fits(&self) -> bool {
        self.architecture == "amd64" && self.os == "linux"
    }
}

fn oci_images(archive: &ImageFiles) -> Result<Vec<ImageMembers>, String> {
    let (mut images, mut pending) = (Vec::new(), vec![(OCI_INDEX.to_owned(), Vec::new(), 0)]);
    for _ in 0..MANIFESTS_MAX {
        let Some((name, tags, depth)) = pending.pop() else {
            return Ok(images);
        };
        if depth >= INDEX_DEPTH_MAX {
            return Err("the image indexes are nested too deeply".to_owned());
        }
        let mut manifest: OciManifest = archive.json(&name)?;
        if let Some(config) = &manifest.config {
            let layers = manifest.layers.iter().map(blob_path).collect();
            images.push(ImageMembers {
                config: blob_path(config),
                layers,
                tags: Some(tags),
            });
            continue;
        }
        // Skip other platforms, and build attestations, whose platform is `unknown`.
        manifest
            .manifests
            .retain(|it| it.platform.as_ref().is_none_or(OciPlatform::fits));
        let variant = |it: &OciDescriptor| it.platform.as_ref()?.variant.clone();
        let baseline = manifest.manifests.iter().map(variant).min().flatten();
        for inner in manifest
            .manifests
            .iter()
            .filter(|it| variant(it) == baseline)
            .take(MANIFESTS_MAX)
        {
            let names = NAME_ANNOTATIONS
                .iter()
                .filter_map(|key| inner.annotations.as_ref()?.get(*key));
            pending.push((
                blob_path(inner),
                tags.iter().chain(names).cloned().collect(),
                depth + 1,
            ));
        }
    }
    Err(format!(
        "the archive has more than {MANIFESTS_MAX} manifests"
    ))
}

/// The path of a blob in an OCI image layout.
fn blob_path(descriptor: &OciDescriptor) -> String {
    format!("blobs/{}", descriptor.digest.replacen(':', "/", 1))
}
