//! Decides whether an image comes from the cache, a local engine or a registry.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use oci_spec::distribution::Reference;

use crate::client::RepositoryClient;
use crate::engine::{ContainerEngine, EngineImage};
use crate::error::{RegistryError, one_line};
use crate::host::HostVariables;
use crate::lock::{add_pin, read_pins};
use crate::name::{ContentDigest, parse_reference};
use crate::pull::{PLATFORM, has_blob, top_manifest, write_archive};
use crate::retry::PullFailure;
use crate::store::{get_or_create, lock_entry};

/// Where a tag comes from if it is not pinned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// A local container engine, or else the registry.
    #[default]
    Missing,
    /// The registry.
    Always,
    /// A local container engine.
    Never,
}

/// Puts image archives into a cache, which threads and processes can share.
///
/// Its methods block, and must not be called from an asynchronous task.
pub struct ImageFetcher<'a> {
    cache_dir: PathBuf,
    note: &'a dyn Fn(&str),
    host: HostVariables,
}

impl<'a> ImageFetcher<'a> {
    /// A fetcher that keeps archives in `cache_dir` and passes lines of progress to `note`.
    pub fn new(cache_dir: &Path, note: &'a dyn Fn(&str)) -> Self {
        Self::on_host(
            cache_dir,
            note,
            HostVariables(std::env::vars_os().collect()),
        )
    }

    pub(crate) fn on_host(cache_dir: &Path, note: &'a dyn Fn(&str), host: HostVariables) -> Self {
        Self {
            cache_dir: cache_dir.to_owned(),
            note,
            host,
        }
    }

    /// The archive of an image. A digest in `reference` or in `lock_file` overrides `policy`.
    ///
    /// # Errors
    /// The reference or the lock file is invalid, or no permitted source delivers the image.
    pub fn fetch(
        &self,
        reference: &str,
        policy: PullPolicy,
        lock_file: &Path,
    ) -> Result<PathBuf, RegistryError> {
        let (image, digest) = parse_reference(reference)?;
        if let Some(digest) = digest {
            return self.by_digest(&image, &digest);
        }
        let engines = match policy {
            PullPolicy::Always => Vec::new(),
            _ => ContainerEngine::for_lookup(&self.host)?,
        };
        // Engines resolve short names themselves, but take one such as `db` for the start of an image ID.
        let tagged = reference
            .rsplit('/')
            .next()
            .is_some_and(|name| name.contains(':'));
        let tag = format!("{reference}{}", if tagged { "" } else { ":latest" });
        if let Some(pin) = read_pins(lock_file)?.get(&image.whole()) {
            return self.by_pin(&image, pin, lock_file, find_local(&engines, &tag, &|_| {}));
        }
        if let Some((engine, local)) = find_local(&engines, &tag, self.note) {
            return get_or_create(self.archive("saved", &local.id), |path| {
                (self.note)(&format!(
                    "copying {tag} from {}; local images are not pinned",
                    engine.name
                ));
                engine.save(local.id.hex(), path)
            });
        }
        if policy == PullPolicy::Never {
            return Err(RegistryError::NotLocal { image: tag });
        }
        let digest = self.pull(&image, None)?;
        let pinned = add_pin(lock_file, &image.whole(), &digest);
        (self.note)(&match &pinned {
            Ok(_) => format!("pinned {image} in {}", without_detours(lock_file).display()),
            Err(error) => format!(
                "{image} is not pinned: cannot write {}: {error}",
                lock_file.display()
            ),
        });
        self.by_digest(&image, &pinned.unwrap_or(digest))
    }

    /// The archive of an image whose digest is given or pinned, if it is cached. This only reads files.
    ///
    /// # Errors
    /// The reference or the lock file is invalid.
    pub fn cached(
        &self,
        reference: &str,
        lock_file: &Path,
    ) -> Result<Option<PathBuf>, RegistryError> {
        let digest = match parse_reference(reference)? {
            (image, None) => read_pins(lock_file)?.remove(&image.whole()),
            (_, digest) => digest,
        };
        Ok(digest
            .map(|digest| self.archive("pulled", &digest))
            .filter(|path| path.is_file()))
    }

    /// The archive of an image that the host's engine builds. A relative `dockerfile` is relative to
    /// `context`. `inputs_hash` must cover the contents of both.
    ///
    /// # Errors
    /// There is no engine, or the build fails.
    pub fn build(
        &self,
        context: &Path,
        dockerfile: Option<&Path>,
        target: Option<&str>,
        args: &BTreeMap<String, String>,
        inputs_hash: &str,
    ) -> Result<PathBuf, RegistryError> {
        let context = context
            .canonicalize()
            .map_err(RegistryError::file(context))?;
        let mut options: Vec<OsString> = Vec::new();
        if let Some(dockerfile) = dockerfile {
            options.extend(["--file".into(), context.join(dockerfile).into()]);
        }
        options.extend(target.map(|target| format!("--target={target}").into()));
        options.extend(
            args.iter()
                .map(|(name, value)| format!("--build-arg={name}={value}").into()),
        );
        let recipe = ContentDigest::of(format!("{context:?} {options:?}").as_bytes());
        let key = ContentDigest::of(format!("{recipe} {inputs_hash}").as_bytes());
        get_or_create(self.archive("built", &key), |path| {
            let engine = ContainerEngine::for_build(&self.host)?;
            // Each rebuild takes over the tag, so that the engine can prune the older images.
            let tag = format!("localhost/chaosrun-build:{}", &recipe.hex()[..16]);
            let _guard = lock_entry(&self.archive("built", &recipe))?;
            (self.note)(&format!(
                "building {} with {}",
                context.display(),
                engine.name
            ));
            engine.build(&context, &options, &tag, path)
        })
    }

    fn archive(&self, origin: &str, key: &ContentDigest) -> PathBuf {
        self.cache_dir.join(format!("{origin}-{}.tar", key.hex()))
    }

    fn by_pin(
        &self,
        image: &Reference,
        pin: &ContentDigest,
        lock_file: &Path,
        local: Option<(&ContainerEngine, EngineImage)>,
    ) -> Result<PathBuf, RegistryError> {
        let unpin = format!("delete its line in {}", lock_file.display());
        let archive = self.by_digest(image, pin).map_err(|mut error| {
            if let RegistryError::Pull { help, .. } = &mut error {
                *help += &format!("; to unpin the tag, {unpin}");
            }
            error
        })?;
        if let Some((ContainerEngine { name, .. }, local)) = local
            && local.id != *pin
            && !has_blob(&archive, &local.id).unwrap_or(false)
        {
            (self.note)(&format!(
                "using the pinned {image}, but {name} has a different one; to use that, {unpin}"
            ));
        }
        Ok(archive)
    }

    fn by_digest(
        &self,
        image: &Reference,
        digest: &ContentDigest,
    ) -> Result<PathBuf, RegistryError> {
        let archive = self.archive("pulled", digest);
        if !archive.is_file() {
            self.pull(image, Some(digest))?;
        }
        Ok(archive)
    }

    /// Pulls `digest`, or else the image's tag, into the cache and returns its digest.
    fn pull(
        &self,
        image: &Reference,
        digest: Option<&ContentDigest>,
    ) -> Result<ContentDigest, RegistryError> {
        let failed = |failure: PullFailure| RegistryError::Pull {
            image: image.whole(),
            why: one_line(&failure.to_string()),
            help: failure.help(image.registry()),
        };
        let mut client = RepositoryClient::new(&self.host, image, self.note);
        let top = top_manifest(&mut client, image, digest).map_err(failed)?;
        let digest = ContentDigest::of(&top);
        get_or_create(self.archive("pulled", &digest), |path| {
            let progress = |size: &str| (self.note)(&format!("pulling {image} ({size})"));
            write_archive(&mut client, top, path, &progress).map_err(failed)
        })?;
        Ok(digest)
    }
}

/// The first engine that has a usable image with this tag.
fn find_local<'a>(
    engines: &'a [ContainerEngine<'a>],
    tag: &str,
    note: &dyn Fn(&str),
) -> Option<(&'a ContainerEngine<'a>, EngineImage)> {
    for engine in engines {
        match engine.inspect(tag) {
            Ok(Some(image)) if image.platform == PLATFORM => return Some((engine, image)),
            Ok(Some(image)) => note(&format!(
                "ignoring {}'s {tag}, which is for {}",
                engine.name, image.platform
            )),
            Ok(None) => {}
            Err(why) => note(&format!("cannot ask {} for {tag}: {why}", engine.name)),
        }
    }
    None
}

/// A path for display, without the directories that it enters and leaves again.
fn without_detours(path: &Path) -> std::path::PathBuf {
    let mut short = std::path::PathBuf::new();
    for part in path.components() {
        match part {
            std::path::Component::ParentDir if short.file_name().is_some() => _ = short.pop(),
            part => short.push(part),
        }
    }
    short
}
