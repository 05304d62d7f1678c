//! The vocabulary of disk faults, which affect reads, writes and flushes.

use super::{COMMON, KeyDef, LASTING, NameKind, TARGET, ValueType, key};

/// The keys that select the affected disk operations.
const DISKS: &[KeyDef] = &[
    key(
        "disk",
        ValueType::Name(NameKind::Disk),
        "The affected disk. The default is all disks of the selected nodes.",
    ),
    key(
        "chance",
        ValueType::Ratio,
        "The probability that an operation is affected.",
    )
    .default("100%"),
    key(
        "times",
        ValueType::Int(1, 1_000_000_000),
        "The maximum number of affected operations, after which the fault ends.",
    ),
    key(
        "offset",
        ValueType::Size,
        "The start of the affected byte range.",
    ),
    key(
        "length",
        ValueType::Size,
        "The length of the affected byte range.",
    ),
];

fault!(
    DISK_READ_ERROR,
    "disk-read-error",
    &["disk"],
    false,
    "Reads fail with an I/O error.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    DISK_WRITE_ERROR,
    "disk-write-error",
    &["disk"],
    false,
    "Writes fail with an I/O error.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    TORN_WRITE,
    "torn-write",
    &["disk"],
    false,
    "A write that a crash interrupts persists only some of its sectors.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    MISDIRECTED_WRITE,
    "misdirected-write",
    &["disk"],
    false,
    "Writes go to the wrong offset.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    BIT_FLIP,
    "bit-flip",
    &["disk"],
    false,
    "Flips bits on the disk. Later reads return the corrupted data.",
    [
        DISKS,
        &[key(
            "bits",
            ValueType::Int(1, 1_000_000),
            "The number of bits to flip."
        )
        .default("1"),],
        TARGET,
        LASTING,
        COMMON
    ]
);

fault!(
    LOST_FLUSH,
    "lost-flush",
    &["disk"],
    false,
    "Flushes report success without persisting anything.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    DISK_FULL,
    "disk-full",
    &["disk"],
    false,
    "The disk runs out of space. If init mounts the disk (`mount`), its file system becomes \
     full: allocating a block or creating a file fails with ENOSPC, even for root and even \
     after files are deleted. Existing data can still be read and overwritten, and space \
     already reserved for a program stays available. (Empty files can still be created while \
     the free inodes exceed half the kernel's limit of open files, which comes to one per 20 \
     KiB of memory.) On other disks, or with `chance`, `times`, `offset` or `length`, the \
     device fails writes to never-written blocks with EIO, like an exhausted thin pool.",
    [DISKS, TARGET, LASTING, COMMON]
);

fault!(
    DISK_SLOW,
    "disk-slow",
    &["disk"],
    false,
    "Adds latency to disk operations.",
    [
        DISKS,
        &[key(
            "by",
            ValueType::DurationRange,
            "The added latency, or a range for a random one."
        )
        .required(),],
        TARGET,
        LASTING,
        COMMON
    ]
);

kinds! {
    /// The kinds of disk fault.
    DiskKind {
        DiskReadError = DISK_READ_ERROR, Disruption, "Fails reads.";
        DiskWriteError = DISK_WRITE_ERROR, Disruption, "Fails writes.";
        TornWrite = TORN_WRITE, Disruption, "Persists only part of an interrupted write.";
        MisdirectedWrite = MISDIRECTED_WRITE, Disruption, "Sends writes to the wrong offset.";
        BitFlip = BIT_FLIP, Disruption, "Flips bits on a disk.";
        LostFlush = LOST_FLUSH, Disruption, "Ignores flushes.";
        DiskFull = DISK_FULL, Disruption, "Makes a disk run out of space.";
        DiskSlow = DISK_SLOW, Disruption, "Adds latency to a disk.";
    }
}
