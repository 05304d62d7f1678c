//! The vocabulary of the cluster: the keys of kernels, guests, nodes and templates.

use super::container::{CONDITIONS, IMAGE_KEYS, STACK_KEYS};
use super::hardware::{CLOCK, CONSOLE, DISK, INTERLEAVE, NIC};
use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// The `kernel` block.
pub static KERNEL: SectionDef = SectionDef {
    name: "kernel",
    doc: "The kernel to boot: `debian` (Debian's unmodified cloud kernel, or another Debian \
     kernel), `tiny` (a minimal kernel that boots faster), `tiny-kcov` (the same with KCOV \
     coverage), `tiny-kvm` (which hides the host's time stamp counter, for the `kvm` engine), \
     or a file.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Text,
            "`debian`, `tiny`, `tiny-kcov` or `tiny-kvm`. The command-line form \
             `debian:version=6.12*,suite=trixie` sets the keys below in one string, which is \
             useful in a matrix axis.",
        ),
        key(
            "package",
            ValueType::Text,
            "For `debian`: the kernel package or metapackage to use instead of \
             `linux-image-cloud-amd64`, e.g. `linux-image-rt-amd64`.",
        ),
        key(
            "version",
            ValueType::Text,
            "For `debian`: the package version, with `*` as a wildcard, e.g. `6.12*`. The \
             newest match is used, including kernels that the metapackage depended on \
             earlier.",
        ),
        key(
            "suite",
            ValueType::Text,
            "For `debian`: the Debian suite to use instead of the scenario's, e.g. `trixie`, \
             `sid` or `bookworm-backports`. It is resolved on first use; `chaosrun artifact \
             list` shows when a newer kernel exists, and `chaosrun artifact build` fetches \
             it.",
        ),
        key(
            "path",
            ValueType::Path,
            "Your own kernel, as a vmlinux (ELF) or a bzImage. For the `kvm` engine it must \
             let programs use I/O ports (CONFIG_X86_IOPL_IOPERM).",
        ),
        key(
            "initrd",
            ValueType::Path,
            "An initial RAM disk for that kernel; guests are added to it.",
        ),
        key(
            "modules",
            ValueType::Texts,
            "For `debian`: additional modules to load at boot with their dependencies, such \
             as `nf_tables`. The package `linux-image-amd64` has more modules than the cloud \
             kernel.",
        ),
    ]],
};

/// The `file` block of a guest or node.
pub static FILE: SectionDef = SectionDef {
    name: "file",
    doc: "A file or directory to add to the guest's file system.",
    args: &["path"],
    variadic: false,
    groups: &[&[
        key("path", ValueType::Text, "The absolute path in the guest.").required(),
        key(
            "from",
            ValueType::Path,
            "The host file or directory to copy. Directories are copied recursively, and \
             scripts get [Unix line endings](SERVICES.md#scripts).",
        ),
        key(
            "content",
            ValueType::Text,
            "The content of a short file, given inline.",
        ),
        key(
            "build",
            ValueType::Text,
            "A host command that creates the file or directory at `$OUT`. It runs in a copy \
             of `from` without report directories, once for each distinct content of `from`. \
             Executable bits are preserved. See the \
             [examples](SERVICES.md#programs-that-are-built).",
        ),
        key(
            "mode",
            ValueType::Text,
            "The permissions in octal: `755`, `0o755` or `\"0755\"`. The default is 0755 for \
             a file that is executable on the host, and 0644 otherwise.",
        ),
        key(
            "replace",
            ValueType::Bool,
            "Whether a directory hides the one at its path.",
        )
        .default("false"),
        key(
            "bind",
            ValueType::Choice(&["read-only", "writable"]),
            "Makes it a bind mount of an image: it has the host's mode, belongs to the container's user, and \
             stays visible inside other mounts.",
        ).since(3),
        key(
            "secret",
            ValueType::Bool,
            "Whether reports [mask](SECURITY.md#secrets) the file's content. They always do below \
             `/run/secrets`.",
        )
        .default("false")
        .since(5),
    ]],
};

/// The `ready` block of a guest.
pub static GUEST_READY: SectionDef = SectionDef {
    name: "guest.ready",
    doc: "The probe with which init detects that the guest is ready, for programs that do not \
     call `setup_complete`.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "port",
            ValueType::Int(1, 65_535),
            "Ready when a process listens on this TCP port.",
        ),
        key(
            "command",
            ValueType::Texts,
            "Ready when this command exits with code 0. It runs as the guest's user, ten \
             times a second. With `port`, it is first run once a process listens there.",
        ),
        key(
            "notify",
            ValueType::Bool,
            "Ready when the program sends `READY=1` to `NOTIFY_SOCKET`, as it would under \
             systemd. This can't be combined with `port` or `command`.",
        )
        .default("false"),
        key(
            "state",
            CONDITIONS,
            "Without another probe: ready when the program has `started`, has `completed` with exit code 0, \
             or is `healthy` by its image's health check (started, if there is none).",
        ).since(2),
        key(
            "timeout",
            ValueType::Duration,
            "The time after which a run of `command` is killed and counts as failed.",
        ).since(2),
    ]],
};

/// The `guest` block of a scenario.
pub static GUEST: SectionDef = SectionDef {
    name: "guest",
    doc: "A program that nodes run, with its files and settings. It has exactly one source: a \
     cargo crate that chaosrun builds, a static binary, a complete initrd, a directory that \
     becomes the root file system, Debian packages, or a container image.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[
            key(
                "name",
                ValueType::Name(NameKind::Definition),
                "The guest's name.",
            ),
            key(
                "crate",
                ValueType::Path,
                "A directory with a Cargo.toml. chaosrun builds it as a static binary.",
            ),
            key(
                "bin",
                ValueType::Text,
                "The crate's binary target. The default is its only binary, its `default-run`, \
             or the binary named after the package.",
            ),
            key("features", ValueType::Texts, "Cargo features to enable.").many(),
            key(
                "covered",
                ValueType::Bool,
                "Restricts `cpu` [coverage](EXPLORING.md#coverage) to the guests that set this \
             key, and to their child processes.",
            )
            .default("false"),
            key(
                "sancov",
                ValueType::Bool,
                "Whether to build the crate with SanitizerCoverage, to guide a \
             [search](EXPLORING.md#coverage).",
            )
            .default("false"),
            key("binary", ValueType::Path, "A static executable."),
            key(
                "initrd",
                ValueType::Path,
                "A complete initial RAM disk, whose own /init is started unchanged.",
            ),
            key(
                "directory",
                ValueType::Path,
                "A directory tree that becomes the root file system.",
            ),
            key(
                "packages",
                ValueType::Texts,
                "Debian packages, optionally with a version (`redis-server=5:7.0.15-1`). They \
             and their dependencies become the root file system, with busybox for a shell and \
             common commands. They are only unpacked: maintainer scripts do not run.",
            ),
            key(
                "without",
                ValueType::Texts,
                "Packages to exclude even though others depend on them, along with the \
             dependencies that only they need. Absolute paths exclude files and directories.",
            ),
            key(
                "suite",
                ValueType::Text,
                "The Debian suite of this guest's `packages`, instead of the scenario's. Two guests with \
             different suites can be the versions of an [upgrade](PROMISES.md#further-promises). Guests \
             that share a node also share a suite.",
            ),
            key(
                "image",
                ValueType::Path,
                "An x86-64 [container image](COMPOSE.md#images): an archive, an OCI layout, or a reference \
             such as `postgres:16`. `command`, `args`, `env`, `user` and `cwd` override its \
             entry point, arguments, environment, user and working directory.",
            ),
            key(
                "root",
                ValueType::Choice(&["auto", "memory", "disk"]),
                "Where nodes store the directory, packages or image. A `disk` is shared by all \
             nodes and uses none of their memory; their writes are lost on \
             restart. `auto` uses a disk for images, and for trees above 64 MiB or about a fifth of the \
             node's memory, if the kernel is a Debian kernel.",
            )
            .default("auto"),
            key(
                "command",
                ValueType::Texts,
                "The program to start inside the tree, with its arguments. A name without a \
             slash is looked up in `/usr/bin` and the other standard directories.",
            ),
            key(
                "args",
                ValueType::Texts,
                "The program's arguments. [Placeholders](#names-and-addresses) are expanded \
             here, in `command`, in `env` and in inline file contents.",
            ),
            key("env", ValueType::Map, "Environment variables.").many(),
            key("file", ValueType::Block(&FILE), "A file to add.").many(),
            key(
                "user",
                ValueType::Text,
                "The user to run as: a name, which is created on the node if necessary, or user \
             and group IDs such as `1000:1000`.",
            )
            .default("root"),
            key(
                "cwd",
                ValueType::Text,
                "The working directory. If it does not exist, it is created and owned by the user.",
            )
            .default("/"),
            key(
                "ready",
                ValueType::Block(&GUEST_READY),
                "The readiness probe, for a guest that does not call `setup_complete`.",
            ),
            key(
                "needs",
                ValueType::Names(NameKind::Process),
                "Guests on the same node that must be ready before this one starts. Each of them \
             needs a `ready` probe.",
            ),
            key(
                "tests",
                ValueType::Text,
                "A directory in the tree that contains test commands, such as \
             `/opt/antithesis/test/v1`. Once all nodes are ready, they run alongside the \
             program in an order that the seed determines, and must exit with code 0. See the \
             [naming rules](SERVICES.md#test-commands).",
            ),
            key(
                "collect",
                ValueType::Texts,
                "Files, directories or glob patterns such as `/var/log/*.log` to copy from the \
             nodes at the end of the run into the `files` directory next to the reports.",
            ),
            key(
                "restart",
                ValueType::Choice(&["never", "on-failure", "always"]),
                "Whether init restarts the program when it exits.",
            )
            .default("never"),
            key(
                "placeholders",
                ValueType::Bool,
                "Whether placeholders in the guest's texts are expanded.",
            )
            .default("true"),
        ],
        IMAGE_KEYS,
    ],
};

/// The `guest` block of a node.
pub static GUEST_USE: SectionDef = SectionDef {
    name: "node.guest",
    doc: "A guest that the node runs, with settings specific to this node. A node can run several \
     guests. Each is a process that faults can target by the guest's name.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Guest),
            "The guest's name.",
        )
        .required(),
        key(
            "args",
            ValueType::Texts,
            "Arguments to append to those of the guest.",
        ),
        key(
            "env",
            ValueType::Map,
            "Environment variables that override those of the guest.",
        )
        .many(),
    ]],
};

/// The keys that nodes and templates share.
const MACHINE: &[KeyDef] = &[
    key(
        "template",
        ValueType::Names(NameKind::Template),
        "Templates to inherit settings from. Later templates override earlier ones, and the \
         node's own settings override all of them.",
    ),
    key(
        "guest",
        ValueType::Block(&GUEST_USE),
        "A guest that the node runs.",
    )
    .many(),
    key(
        "kernel",
        ValueType::Block(&KERNEL),
        "The kernel of this node, overriding the scenario's.",
    ),
    key(
        "cmdline",
        ValueType::Text,
        "Parameters to append to the kernel command line. They override the defaults, which \
         for `debian` include `mitigations=off init_on_alloc=0 psi=0 cryptomgr.notests=1`.",
    )
    .many(),
    key(
        "env",
        ValueType::Map,
        "Environment variables for all guests of the node.",
    )
    .many(),
    key(
        "file",
        ValueType::Block(&FILE),
        "A file to add to the node.",
    )
    .many(),
    key(
        "memory",
        ValueType::Size,
        "The RAM size, a multiple of 4 KiB.",
    )
    .default("256MiB"),
    key("vcpus", ValueType::Int(1, 8), "The number of vCPUs.").default("1"),
    key(
        "cpu",
        ValueType::Choice(&["v2", "v3"]),
        "The x86-64 microarchitecture level. `v3` adds AVX2, FMA, BMI2 and related \
         extensions, which some programs require and which the exact engine provides on any \
         host. The default is `v3`, or `v2` with `engine \"kvm\"`.",
    ),
    key(
        "interleave",
        ValueType::Block(&INTERLEAVE),
        "How the vCPUs are scheduled.",
    ),
    key(
        "speed",
        ValueType::Int(1, 100_000),
        "The number of instructions that a vCPU executes per microsecond of virtual time.",
    )
    .default("1000"),
    key("disk", ValueType::Named(&DISK), "A disk of the node.").many(),
    key(
        "network",
        ValueType::Named(&NIC),
        "A network to connect the node to.",
    )
    .many(),
    key(
        "clock",
        ValueType::Block(&CLOCK),
        "The initial skew and drift of the node's clock.",
    ),
    key(
        "tag",
        ValueType::Names(NameKind::Tag),
        "Labels by which faults and properties can select the node, e.g. `tag=\"db\"`.",
    )
    .many(),
    key(
        "role",
        ValueType::Names(NameKind::Role),
        "The node's function in the system, e.g. `client`, for use in selectors. No role is \
         exempt from faults by default.",
    )
    .many(),
    key(
        "console",
        ValueType::Block(&CONSOLE),
        "How the serial console is captured.",
    ),
    key(
        "engine",
        ValueType::Choice(&["auto", "exact", "kvm"]),
        "The engine of this node, overriding the scenario's.",
    ),
    key(
        "pin",
        ValueType::Ints(0, 4095),
        "The host cores to pin the node's thread to. This does not affect results.",
    ),
];

/// The `template` block.
pub static TEMPLATE: SectionDef = SectionDef {
    name: "template",
    doc: "Settings that several nodes share. It takes the same keys as a node, except `replicas`.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The template's name.",
        )],
        MACHINE,
        STACK_KEYS,
    ],
};

/// The `node` block.
pub static NODE: SectionDef = SectionDef {
    name: "node",
    doc: "A machine of the cluster. Several names, or `replicas`, define several identical nodes.",
    args: &["name"],
    variadic: true,
    groups: &[
        &[
            key(
                "name",
                ValueType::Names(NameKind::Definition),
                "One or more names, made of letters, digits and `-`. A node's name is also \
                 its host name.",
            ),
            key(
                "replicas",
                ValueType::Int(1, 4096),
                "The number of identical nodes: `node \"n\" replicas=3` defines n1, n2 and \
                 n3. As a selector, `n` matches all of them.",
            ),
            key(
                "spare",
                ValueType::Bool,
                "Whether its programs wait for a `join`, or else for the quiet period.",
            )
            .since(4)
            .default("false"),
        ],
        MACHINE,
        STACK_KEYS,
    ],
};
