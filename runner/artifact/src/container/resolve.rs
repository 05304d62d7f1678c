//! Finding, pulling or building the image that a scenario names, and reading what its plan depends on.

use std::fs;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::artifacts::{
    ArtifactLookupError, ArtifactResolver, ImageOrigin, ImagePull, ImageRequest, ResolvedImage,
};
use chaosrun_language::plan::container::ImageFacts;
use chaosrun_language::plan::model::Artifact;
use chaosrun_registry::{ImageFetcher, PullPolicy};

use super::ignore::IgnoreRules;
use crate::cache::ProducedArtifact;
use crate::initrd::Initrd;
use crate::{ArtifactError, ArtifactProgress, ArtifactStore, HostFiles};

/// Resolves an image. With `presence_only`, nothing is pulled, built or read.
pub(crate) fn resolve(
    files: &HostFiles,
    request: &ImageRequest<'_>,
) -> Result<ResolvedImage, ArtifactLookupError> {
    let (file, path) = match locate(files, request)? {
        Some(path) if path.is_dir() => (files.tree(&path)?, path),
        Some(path) => (files.file(&path)?, path),
        None => (
            Artifact::Content {
                blake3: String::new(),
                size_bytes: 0,
            },
            request.path.clone(),
        ),
    };
    let facts = match (request.wants_facts && !files.presence_only)
        .then(|| facts(&path, &file, request.tag))
    {
        Some(Ok(facts)) => facts,
        // Building the node's image reports these, with their own codes.
        None | Some(Err(ArtifactError::Container { .. })) => ImageFacts::default(),
        Some(Err(error)) => return Err(ArtifactLookupError::Wrong(error.to_string())),
    };
    Ok(ResolvedImage { file, path, facts })
}

fn locate(
    files: &HostFiles,
    request: &ImageRequest<'_>,
) -> Result<Option<PathBuf>, ArtifactLookupError> {
    let note = |text: &str| ArtifactProgress::detect().note(text);
    let fetcher = || {
        let store = ArtifactStore::open(ArtifactProgress::Silent);
        let store = store.map_err(|error| ArtifactLookupError::Missing(error.to_string()))?;
        Ok::<_, ArtifactLookupError>(ImageFetcher::new(&store.root().join("images"), &note))
    };
    let found = match &request.origin {
        ImageOrigin::File => Ok(Some(request.path.clone())),
        ImageOrigin::Registry {
            reference,
            lock_file,
            ..
        } if files.presence_only => fetcher()?.cached(reference, lock_file),
        ImageOrigin::Registry {
            reference,
            pull,
            lock_file,
        } => {
            let policy = match pull {
                ImagePull::Missing => PullPolicy::Missing,
                ImagePull::Always => PullPolicy::Always,
                ImagePull::Never => PullPolicy::Never,
            };
            fetcher()?.fetch(reference, policy, lock_file).map(Some)
        }
        ImageOrigin::Build {
            dockerfile,
            target,
            args,
        } => {
            // Neither a commit, a new pin nor a report changes the image. What git ignores may: a Dockerfile
            // often copies the output of a build.
            let rules = IgnoreRules::of_build(&request.path, dockerfile.as_deref());
            let is_ignored = |path: &Path| {
                // The builder reads these even if they are ignored.
                let is_recipe = ["Dockerfile", "Containerfile", ".dockerignore"]
                    .iter()
                    .any(|it| path.ends_with(it));
                let inside = path.strip_prefix(&request.path).ok().filter(|_| !is_recipe);
                inside.is_some_and(|inside| rules.excludes(inside, path.is_dir()))
            };
            let is_input = |path: &Path| {
                !is_ignored(path)
                    && !crate::generated::is_own_output(path)
                    && !path.ends_with(".git")
            };
            let mut inputs = files.tree_of(&request.path, &is_input)?.hash().to_owned();
            let dockerfile = dockerfile
                .as_ref()
                .and_then(|path| std::path::absolute(path).ok());
            if let Some(path) = &dockerfile {
                inputs += files.file(path)?.hash();
            }
            match files.presence_only {
                true => Ok(None),
                false => fetcher()?
                    .build(&request.path, dockerfile.as_deref(), *target, args, &inputs)
                    .map(Some),
            }
        }
    };
    found.map_err(|error| ArtifactLookupError::Missing(format!("{error}\n{}", error.help())))
}

/// Reads an image's facts. That needs all of its layers, so the result is cached.
fn facts(path: &Path, file: &Artifact, tag: Option<&str>) -> Result<ImageFacts, ArtifactError> {
    let recipe = blake3::hash(format!("image facts 1 {} {tag:?}", file.hash()).as_bytes()).to_hex();
    let store = ArtifactStore::open(ArtifactProgress::detect())?;
    let cached = store.obtain(&format!("facts-{recipe:.16}"), &recipe, &|context| {
        let _step = context.progress.spinner("reading a container image");
        let (root, config) = super::flatten(Initrd::for_disk(), path, context.scratch, tag)?;
        let file = context.scratch.join("facts");
        let json = serde_json::to_vec(&super::settings::facts(&config, &root)).unwrap_or_default();
        fs::write(&file, json).map_err(ArtifactError::io("write", &file))?;
        Ok(ProducedArtifact {
            file,
            version: String::new(),
            tree: None,
        })
    })?;
    let parsed = fs::read(&cached).and_then(|json| Ok(serde_json::from_slice(&json)?));
    parsed.map_err(ArtifactError::io("read", &cached))
}
