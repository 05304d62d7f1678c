//! Disks.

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

/// The smallest disks that file systems fit on, with their journals.
const fn min_size(filesystem: Filesystem) -> u64 {
    match filesystem {
        Filesystem::Ext4 => 2 << 20,
        Filesystem::Xfs => 300 << 20,
        Filesystem::Btrfs => 128 << 20,
    }
}

/// The largest disk that is formatted: to make the file system takes as many bytes as its inodes have.
const MAX_FILESYSTEM_BYTES: u64 = 64 << 30;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CacheMode {
    Writeback,
    Writethrough,
}

impl Lowerer<'_> {
    /// The disks of a node with this kernel.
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
        })
    }

    /// What is on the disk when the run begins.
    fn source(&mut self, disk: &ScenarioBlock) -> Option<DiskSource> {
        Some(match (disk.has("image"), disk.has("base")) {
            (true, true) => {
                self.push(
                    Diag::error(codes::CONFLICTING_KEYS, "the disk has `image` and `base`")
                        .label(disk.span_of("base"), "this")
                        .label(disk.span_of("image"), "and this")
                        .help(
                            "`base` is shared among disks, `image` is the disk's own; both are \
                             written copy-on-write",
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

    /// The disk's size in bytes: that which is written down, or that of what is on it.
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
                            "the disk `{}` is smaller than its image of {min_bytes} bytes",
                            clip(&name.value)
                        ),
                    )
                    .label(disk.span_of("size"), "too small")
                    .help("leave out `size` to have the image's"),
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
                        format!("nothing says how large the disk `{}` is", clip(&name.value)),
                    )
                    .label(disk.span, "`size`, `image` or `base` is missing")
                    .help("e.g. `disk \"data\" size=\"64MiB\"`"),
                );
                return None;
            }
        };
        if size == 0 || !size.is_multiple_of(512) || size > 1 << 44 {
            self.push(
                Diag::error(
                    codes::OUT_OF_RANGE,
                    "a disk has a whole number of 512-byte sectors, at least one and at most \
                     16 TiB",
                )
                .label(disk.span_of("size"), "not such a size")
                .help("write it in MiB"),
            );
        }
        Some(size)
    }

    /// Complains about a file system that cannot be made.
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
                "the disk has an image and a `filesystem`",
            )
            .label(
                disk.span_of("filesystem"),
                "would replace what is on the image",
            )
            .help("remove it; `mount` takes ext4 images as they are");
            self.push(diag);
        }
        if filesystem.package().is_some() && !disk.has("mount") {
            let title = format!("nobody makes the {} of this disk", filesystem.name());
            let diag = Diag::error(codes::MISSING_SOURCE, title)
                .label(disk.span, "`mount` is missing")
                .help("nodes make it before they mount it: write e.g. `mount=\"/data\"`, too");
            self.push(diag);
        }
        let has_modules = matches!(kernel, KernelName::Debian | KernelName::File);
        if filesystem.package().is_some() && !has_modules {
            let title = format!(
                "the kernel `{}` has no {}",
                kernel.name(),
                filesystem.name()
            );
            let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                .label(disk.span_of("filesystem"), "can't be mounted");
            self.push(diag.help("write `kernel \"debian\"`, or take ext4"));
        }
        let min_bytes = min_size(filesystem);
        let size = disk.amount("size").unwrap_or(min_bytes);
        if !(min_bytes..=MAX_FILESYSTEM_BYTES).contains(&size) {
            let title = format!(
                "a disk with {} has {}MiB to 64GiB",
                filesystem.name(),
                min_bytes >> 20
            );
            let diag = Diag::error(codes::OUT_OF_RANGE, title)
                .label(disk.span_of("size"), "not such a size")
                .help("larger file systems can be made with mke2fs and given as `image`");
            self.push(diag);
        }
    }

    /// Where the disk is mounted.
    fn mount(&mut self, disk: &ScenarioBlock, source: &DiskSource) -> Option<String> {
        let path = disk.spanned_text("mount")?;
        if matches!(source, DiskSource::Blank) {
            let diag = Diag::error(codes::MISSING_SOURCE, "a blank disk can't be mounted")
                .label(path.span, "there is no file system on it")
                .help("write `filesystem=\"ext4\"`, too");
            self.push(diag);
        }
        let parts = path.value.strip_prefix('/').unwrap_or_default().split('/');
        let mut parts = parts.filter(|part| ["", ".", "..", ".chaosrun"].contains(part));
        if parts.next().is_some() && path.value != ROOT {
            let diag = Diag::error(
                codes::BAD_VALUE,
                format!(
                    "`{}` is not an absolute path of a directory",
                    clip(path.value)
                ),
            )
            .label(path.span, "where the guest sees the disk's files")
            .help("e.g. `mount=\"/var/lib/app\"`");
            self.push(diag);
        }
        Some(path.value.to_owned())
    }
}
