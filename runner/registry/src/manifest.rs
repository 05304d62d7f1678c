//! The fields of image manifests and indexes that a pull needs, from the OCI image specification.

use std::collections::BTreeMap;

use serde::Deserialize;

pub(crate) const OCI_MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The media types of indexes and manifests, in OCI's and Docker's spelling.
pub(crate) const MANIFEST_TYPES: [&str; 5] = [
    "application/vnd.oci.image.index.v1+json",
    OCI_MANIFEST_TYPE,
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/json",
];

/// The media types of an image's configuration.
pub(crate) const CONFIG_TYPES: [&str; 3] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
    "application/octet-stream",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PulledManifest {
    pub media_type: Option<String>,
    pub config: ContentDescriptor,
    pub layers: Vec<ContentDescriptor>,
}

#[derive(Deserialize)]
pub(crate) struct PulledIndex {
    pub manifests: Vec<ContentDescriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContentDescriptor {
    pub media_type: String,
    pub digest: String,
    pub size: i64,
    pub platform: Option<DescriptorPlatform>,
    pub annotations: Option<BTreeMap<String, String>>,
    pub artifact_type: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct DescriptorPlatform {
    pub architecture: String,
    pub os: String,
    pub variant: Option<String>,
}
