//! Lowering of `disk` blocks: initial content, size, file system and mount point.

use serde::Deserialize;

use super::enums::choice;
use super::files::PathKind;
use super::{Lowerer, clip};
use crate::plan::disk::ROOT;
use crate::plan::kernel::KernelName;
use crate::plan::model::{DiskSource, DiskSpec, Filesystem};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;

/// The smallest disk that holds the file system and its journal.
const fn min_size(filesystem: Filesystem) -> u64 {
    match filesystem {
        Filesystem::Ext4 => 2 << 20,
        Filesystem::Xfs => 300 << 20,
        Filesystem::Btrfs => 128 << 20,
    }
}

/// The largest disk that chaosrun formats. The cost of formatting grows with the size of the inode
/// tables.
const MAX_FILESYSTEM_BYTES: u64 = 64 << 30;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CacheMode {
    Writeback,
    Writethrough,
}

impl Lowerer<'_> {
    /// Lowers the disks of a node that boots `kernel`.
    pub(super) fn disks(&mut self, block: &ScenarioBlock, kernel: KernelName) -> Vec<DiskSpec> {
        let disks: Vec<_> = block.blocks("disk").cloned().collect();
        let mut out: Vec<DiskSpec> = Vec::new();
        for disk in &disks {
            let Some(name) = &disk.name else { continue };
            if out.iter().any(|d| d.name == name.value) {
                self.duplicate_name("disk", &name.value, name.span, name.span);
                continue;
            }
            out.extend(self.disk(disk, name, kernel));
        }
        if out.iter().any(|disk| disk.has_large_sectors)
            && !out.iter().all(|disk| disk.has_large_sectors)
        {
            let reason = "must be the same for all disks of a node";
            disks
                .iter()
                .for_each(|disk| self.reject_keys(disk, &["sector-size"], reason));
        }
        out
    }

    fn disk(
        &mut self,
        disk: &ScenarioBlock,
        name: &Spanned<String>,
        kernel: KernelName,
    ) -> Option<DiskSpec> {
        if name.value.len() > 20 {
            self.push(
                Diag::error(
                    codes::BAD_NAME,
                    format!(
                        "the disk name `{}` is longer than 20 characters",
                        clip(&name.value)
                    ),
                )
                .label(name.span, "too long")
                .help("the name is the disk's serial number, which virtio limits to 20 bytes"),
            );
        }
        let source = self.source(disk)?;
        self.check_filesystem(disk, &source, kernel);
        let size = self.size(disk, name, &source)?;
        let mount = self.mount(disk, &source);
        if mount.as_deref().is_none_or(|path| path == ROOT) {
            self.reject_keys(disk, &["options"], "needs a `mount` other than `/`");
        }
        Some(DiskSpec {
            name: name.value.clone(),
            size_bytes: size,
            source,
            read_only: disk.bool("read-only"),
            writeback: match choice(disk, "cache") {
                Some(CacheMode::Writeback) | None => true,
                Some(CacheMode::Writethrough) => false,
            },
            latency_ns: disk.amount("latency").unwrap_or_default(),
            mount,
            options: disk.text("options").unwrap_or_default().to_owned(),
            has_large_sectors: self.has_large_sectors(disk),
        })
    }

    fn has_large_sectors(&mut self, disk: &ScenarioBlock) -> bool {
        let bytes = disk.amount("sector-size");
        if !matches!(bytes, None | Some(512 | 4096)) {
            let diag = Diag::error(codes::OUT_OF_RANGE, "`sector-size` must be 512B or 4KiB")
                .label(disk.span_of("sector-size"), "invalid size");
            self.push(diag.help("remove it to use 512 bytes"));
        }
        bytes == Some(4096)
    }

    /// Determines the disk's initial content.
    fn source(&mut self, disk: &ScenarioBlock) -> Option<DiskSource> {
        Some(match (disk.has("image"), disk.has("base")) {
            (true, true) => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "a disk can't have both `image` and `base`",
                    )
                    .label(disk.span_of("base"), "this key")
                    .label(disk.span_of("image"), "conflicts with this key")
                    .help(
                        "use `base` for an image that disks share, or `image` for a \
                             private one; both are copy-on-write",
                    ),
                );
                return None;
            }
            (true, _) => DiskSource::Image {
                file: self.artifact(disk, "image", PathKind::Disk)?.1,
            },
            (_, true) => DiskSource::Base {
                file: self.artifact(disk, "base", PathKind::Disk)?.1,
            },
            (false, false) if disk.has("filesystem") => DiskSource::Formatted {
                filesystem: choice(disk, "filesystem").unwrap_or(Filesystem::Ext4),
            },
            (false, false) => DiskSource::Blank,
        })
    }

    /// Returns the disk's size in bytes: the `size` key, or else the size of its image.
    fn size(
        &mut self,
        disk: &ScenarioBlock,
        name: &Spanned<String>,
        source: &DiskSource,
    ) -> Option<u64> {
        let min_bytes = match source {
            DiskSource::Image {
                file: crate::plan::model::Artifact::Content { size_bytes, .. },
            }
            | DiskSource::Base {
                file: crate::plan::model::Artifact::Content { size_bytes, .. },
            } => Some(*size_bytes),
            _ => None,
        };
        let size = match (disk.amount("size"), min_bytes) {
            (Some(size), Some(min_bytes)) if size < min_bytes => {
                self.push(
                    Diag::error(
                        codes::OUT_OF_RANGE,
                        format!(
                            "disk `{}` is smaller than its image of {min_bytes} bytes",
                            clip(&name.value)
                        ),
                    )
                    .label(disk.span_of("size"), "too small")
                    .help("remove `size` to use the size of the image"),
                );
                size
            }
            (Some(size), _) => size,
            (None, Some(min_bytes)) => min_bytes.next_multiple_of(512),
            (None, None) if disk.has("size") => return None,
            (None, None) => {
                self.push(
                    Diag::error(
                        codes::MISSING_SOURCE,
                        format!("disk `{}` has no size", clip(&name.value)),
                    )
                    .label(disk.span, "missing `size`, `image` or `base`")
                    .help("e.g. `disk \"data\" size=\"64MiB\"`"),
                );
                return None;
            }
        };
        if size == 0 || !size.is_multiple_of(512) || size > 1 << 44 {
            self.push(
                Diag::error(
                    codes::OUT_OF_RANGE,
                    "the disk size must be a positive multiple of 512 bytes, up to 16 TiB",
                )
                .label(disk.span_of("size"), "invalid size")
                .help("write the size in MiB"),
            );
        }
        Some(size)
    }

    /// Reports a `filesystem` that can't be created on this disk.
    fn check_filesystem(&mut self, disk: &ScenarioBlock, source: &DiskSource, kernel: KernelName) {
        if !disk.has("filesystem") {
            return;
        }
        let mut filesystem = Filesystem::Ext4;
        if let DiskSource::Formatted { filesystem: own } = source {
            filesystem = *own;
        } else {
            let diag = Diag::error(
                codes::CONFLICTING_KEYS,
                "a disk can't have both an image and a `filesystem`",
            )
            .label(disk.span_of("filesystem"), "would overwrite the image")
            .help("remove `filesystem`; `mount` works directly on ext4 images");
            self.push(diag);
        }
        if filesystem.package().is_some() && !disk.has("mount") {
            let title = format!("a disk with {} needs a mount point", filesystem.name());
            let diag = Diag::error(codes::MISSING_SOURCE, title)
                .label(disk.span, "missing `mount`")
                .help(
                    "the node formats the disk just before mounting it; add e.g. `mount=\"/data\"`",
                );
            self.push(diag);
        }
        let has_modules = matches!(kernel, KernelName::Debian | KernelName::File);
        if filesystem.package().is_some() && !has_modules {
            let title = format!(
                "kernel `{}` does not support {}",
                kernel.name(),
                filesystem.name()
            );
            let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                .label(disk.span_of("filesystem"), "can't be mounted");
            self.push(diag.help("use `kernel \"debian\"`, or use ext4"));
        }
        let min_bytes = min_size(filesystem);
        let size = disk.amount("size").unwrap_or(min_bytes);
        if !(min_bytes..=MAX_FILESYSTEM_BYTES).contains(&size) {
            let title = format!(
                "a disk with {} must be between {}MiB and 64GiB",
                filesystem.name(),
                min_bytes >> 20
            );
            let diag = Diag::error(codes::OUT_OF_RANGE, title)
                .label(disk.span_of("size"), "invalid size")
                .help("for a larger file system, create it with mke2fs and pass it as `image`");
            self.push(diag);
        }
    }

    /// Validates and returns the disk's mount point.
    fn mount(&mut self, disk: &ScenarioBlock, source: &DiskSource) -> Option<String> {
        let path = disk.spanned_text("mount")?;
        if matches!(source, DiskSource::Blank) {
            let diag = Diag::error(codes::MISSING_SOURCE, "a blank disk can't be mounted")
                .label(path.span, "the disk has no file system")
                .help("add `filesystem=\"ext4\"`");
            self.push(diag);
        }
        let parts = path.value.strip_prefix('/').unwrap_or_default().split('/');
        let mut parts = parts.filter(|part| ["", ".", "..", ".chaosrun"].contains(part));
        if parts.next().is_some() && path.value != ROOT {
            let diag = Diag::error(
                codes::BAD_VALUE,
                format!("`{}` is not an absolute directory path", clip(path.value)),
            )
            .label(path.span, "invalid mount point")
            .help("e.g. `mount=\"/var/lib/app\"`");
            self.push(diag);
        }
        Some(path.value.to_owned())
    }
}
