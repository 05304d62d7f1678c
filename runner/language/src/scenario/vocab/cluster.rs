//! Kernels, guests and nodes.

use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// A kernel.
pub static KERNEL: SectionDef = SectionDef {
    name: "kernel",
    doc: "The kernel to boot: `debian` (Debian's current cloud kernel, unmodified, or \
        another of Debian's), `tiny` (a small one that boots \
        faster), `tiny-kcov` (which reports its own coverage), `tiny-kvm` (which never \
        reads the time stamp counter, for the kvm engine), or a file.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Text,
            "`debian`, `tiny`, `tiny-kcov` or `tiny-kvm`. \
             `debian:version=6.12*,suite=trixie` is `debian` with these keys in one \
             word, as the command line has it, e.g. for an axis of a matrix.",
        ),
        key(
            "package",
            ValueType::Text,
            "For `debian`: the package that is the kernel or depends on it, e.g. \
             `linux-image-rt-amd64`, instead of `linux-image-cloud-amd64`.",
        ),
        key(
            "version",
            ValueType::Text,
            "For `debian`: the package's version, in which `*` stands for anything, \
             e.g. `6.12*`. The newest of those is taken, also of the kernels that \
             the package depended on earlier.",
        ),
        key(
            "suite",
            ValueType::Text,
            "For `debian`: the Debian suite, e.g. \
             `trixie`, `sid` or `bookworm-backports`, instead of the scenario's. It \
             is resolved when it is first used; `chaosrun artifact list` tells when \
             there is a newer one, and `chaosrun artifact build` fetches it.",
        ),
        key(
            "path",
            ValueType::Path,
            "A kernel of your own: a vmlinux (ELF) or a bzImage. For the engine `kvm` it has to let \
             programs use I/O ports (CONFIG_X86_IOPL_IOPERM).",
        ),
        key(
            "initrd",
            ValueType::Path,
            "An initial RAM disk for that kernel; guests are added to it.",
        ),
        key(
            "modules",
            ValueType::Texts,
            "For `debian`: modules that are loaded at the start with what they depend on, such as \
             `nf_tables`, besides those that nodes need anyway. The package `linux-image-amd64` has \
             more of them than the cloud kernel.",
        ),
    ]],
};

/// A file to add to a guest.
pub static FILE: SectionDef = SectionDef {
    name: "file",
    doc: "A file to add to the guest's file system.",
    args: &["path"],
    variadic: false,
    groups: &[&[
        key(
            "path",
            ValueType::Text,
            "Where the guest sees it: an absolute path.",
        )
        .required(),
        key(
            "from",
            ValueType::Path,
            "The host's file whose content it has, or a directory, which is there with all that is in it. \
             Scripts get [Unix line ends](SERVICES.md#scripts).",
        ),
        key(
            "content",
            ValueType::Text,
            "The content itself, for short ones.",
        ),
        key(
            "build",
            ValueType::Text,
            "A command of the host that makes the file or directory at `$OUT`. It runs in a copy of \
             `from`, without folders of reports, and once for each content of that; what it makes \
             executable stays so: [examples](SERVICES.md#programs-that-are-built).",
        ),
        key(
            "mode",
            ValueType::Text,
            "Permissions, in octal: `755`, `0o755` or `\"0755\"`. By default 0755 for a file that is \
             executable on the host, otherwise 0644.",
        ),
    ]],
};

/// When a guest is ready.
pub static GUEST_READY: SectionDef = SectionDef {
    name: "guest.ready",
    doc: "How the node's init finds out that the guest is ready to be tested, for programs \
        that don't call `setup_complete`.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "port",
            ValueType::Int(1, 65_535),
            "Something listens at this TCP port.",
        ),
        key(
            "command",
            ValueType::Texts,
            "This command ends with code 0. It is tried ten times a second, as the \
             guest's user; if there is a `port`, from when something listens there.",
        ),
        key(
            "notify",
            ValueType::Bool,
            "The program tells so as to systemd, with `READY=1` to the socket that `NOTIFY_SOCKET` \
             names. Nothing else may be asked for then.",
        )
        .default("false"),
    ]],
};

/// A program.
pub static GUEST: SectionDef = SectionDef {
    name: "guest",
    doc: "A program that nodes run, and what comes with it. It is one of: a cargo crate, \
        which chaosrun builds; a static binary; a whole initrd; a directory tree that \
        becomes the root file system; Debian packages, of which chaosrun makes such a \
        tree; the image of a container.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key("name", ValueType::Name(NameKind::Definition), "The guest's name."),
        key(
            "crate",
            ValueType::Path,
            "A folder with a Cargo.toml; built statically for the guest.",
        ),
        key(
            "bin",
            ValueType::Text,
            "Which binary of the crate; by default the only one, its `default-run`, \
             or the one named like the package.",
        ),
        key("features", ValueType::Texts, "Cargo features to turn on.").many(),
        key(
            "covered",
            ValueType::Bool,
            "If some guests have this, the [coverage](EXPLORING.md#coverage) `cpu` is that of them alone, \
             with all that they start.",
        )
        .default("false"),
        key(
            "sancov",
            ValueType::Bool,
            "Whether the crate is built with SanitizerCoverage, for a [search](EXPLORING.md#coverage).",
        )
        .default("false"),
        key("binary", ValueType::Path, "A static executable."),
        key(
            "initrd",
            ValueType::Path,
            "A whole initial RAM disk, whose /init is started as it is.",
        ),
        key(
            "directory",
            ValueType::Path,
            "A directory tree that becomes the root file system.",
        ),
        key(
            "packages",
            ValueType::Texts,
            "Debian packages, with a version or without (`redis-server=5:7.0.15-1`). \
             With all that they depend on they become the root file system, and \
             busybox is in it for a shell and the usual commands. They are not \
             installed: no script of theirs runs.",
        ),
        key(
            "without",
            ValueType::Texts,
            "Packages that are left out, with what only they depend on, although \
             others depend on them; and absolute paths of files and directories that \
             nobody needs.",
        ),
        key(
            "image",
            ValueType::Path,
            "The image of a container for x86-64, as `docker save app -o app.tar` writes it, \
             compressed or not. Its entry point, arguments, environment, user and working \
             directory are what `command`, `args`, `env`, `user` and `cwd` replace.",
        ),
        key(
            "root",
            ValueType::Choice(&["auto", "memory", "disk"]),
            "Where nodes have the tree, the packages or the image. On a `disk`, which all nodes \
             share, it takes none of their memory; what they write there is in their memory and \
             gone when they restart. `auto` takes the disk for images and for more than 64 MiB, \
             if the kernel is one of Debian's.",
        )
        .default("auto"),
        key(
            "command",
            ValueType::Texts,
            "The program in the tree that is started, with its arguments; without a \
             slash it is looked for in `/usr/bin` and the like.",
        ),
        key(
            "args",
            ValueType::Texts,
            "Arguments of the program. [Names and addresses](#names-and-addresses) are \
             filled in here, in `command`, `env` and contents of files.",
        ),
        key("env", ValueType::Map, "Environment variables.").many(),
        key("file", ValueType::Block(&FILE), "A file to add.").many(),
        key(
            "user",
            ValueType::Text,
            "Who runs the program: a name, which the node gets if it does not have it, \
             or numbers of a user and a group, as in `1000:1000`.",
        )
        .default("root"),
        key(
            "cwd",
            ValueType::Text,
            "The directory that the program starts in. If it is not there, it is made, \
             and belongs to the user.",
        )
        .default("/"),
        key(
            "ready",
            ValueType::Block(&GUEST_READY),
            "How to find out that the guest is ready, if it does not call `setup_complete`.",
        ),
        key(
            "needs",
            ValueType::Names(NameKind::Process),
            "Guests on the same node that have to be ready before it starts; each of them has a `ready`.",
        ),
        key(
            "tests",
            ValueType::Text,
            "A directory in the tree with test commands, such as `/opt/antithesis/test/v1`. They \
             run beside the program once all nodes are ready, drawn and mixed by the seed, and \
             have to end with code 0: [which names mean what](SERVICES.md#test-commands).",
        ),
        key(
            "collect",
            ValueType::Texts,
            "Files and directories of its nodes, or patterns such as `/var/log/*.log`, whose content \
             when the run is over is in the folder `files` beside the reports.",
        ),
        key(
            "restart",
            ValueType::Choice(&["never", "on-failure", "always"]),
            "What the node's init does when the program exits.",
        )
        .default("never"),
    ]],
};

/// A guest on a node.
pub static GUEST_USE: SectionDef = SectionDef {
    name: "node.guest",
    doc: "A guest that the node runs, with what is special to this node. A node may run \
        several; each is a process that faults can aim at by the guest's name.",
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
            "Arguments, behind those of the guest.",
        ),
        key(
            "env",
            ValueType::Map,
            "Environment variables, which replace those of the guest.",
        )
        .many(),
    ]],
};

/// A disk.
pub static DISK: SectionDef = SectionDef {
    name: "disk",
    doc: "A disk of the node. Writes are durable after a flush only, as on a real disk \
        with a volatile cache; a power loss forgets or tears the rest.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The disk's name; the guest finds it as /dev/disk/by-id/virtio-NAME.",
        ),
        key(
            "size",
            ValueType::Size,
            "How large it is; by default as large as its image or base.",
        ),
        key(
            "image",
            ValueType::Path,
            "An image that is the disk's content at the start, of any size; it stays \
             in its file, which must not change while a run lasts.",
        ),
        key(
            "base",
            ValueType::Path,
            "An image that several disks share; each keeps only what it writes.",
        ),
        key(
            "read-only",
            ValueType::Bool,
            "Whether the guest can't write to it.",
        )
        .default("false"),
        key(
            "cache",
            ValueType::Choice(&["writeback", "writethrough"]),
            "Whether writes wait in a volatile cache for a flush.",
        )
        .default("writeback"),
        key(
            "latency",
            ValueType::Duration,
            "How long each read, write and flush takes. The slower a disk is, the more is under way \
             when the power fails.",
        )
        .default("100us"),
        key(
            "filesystem",
            ValueType::Choice(&["ext4", "xfs", "btrfs"]),
            "An empty file system on a disk without an image. ext4 is made on the host. The others \
             are made by the node at its first start, take one of Debian's kernels, and are never full.",
        ),
        key(
            "mount",
            ValueType::Text,
            "Where init mounts the disk's file system before it starts programs. At `/`, an ext4 keeps \
             what the node writes to its root file system, which is gone after a restart otherwise.",
        ),
    ]],
};

/// A node's place on a network.
pub static NIC: SectionDef = SectionDef {
    name: "node.network",
    doc: "A network that the node is on.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Network),
            "The network's name.",
        ),
        key(
            "address",
            ValueType::Text,
            "The node's IPv4 address; by default the next free one of the network's subnet.",
        ),
        key(
            "mac",
            ValueType::Text,
            "The Ethernet address, e.g. \"52:54:00:00:00:01\"; by default made from the IPv4 address.",
        ),
    ]],
};

/// A node's clock.
pub static CLOCK: SectionDef = SectionDef {
    name: "clock",
    doc: "How the node's clocks differ from true (virtual) time from the start.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "skew",
            ValueType::SignedDuration,
            "How far ahead (or, with a minus, behind) the clock is at power-on.",
        )
        .default("0"),
        key(
            "drift",
            ValueType::Drift,
            "How much faster (or slower) it runs.",
        )
        .default("0ppm"),
    ]],
};

/// How vcpus take turns.
pub static INTERLEAVE: SectionDef = SectionDef {
    name: "interleave",
    doc: "How the node's vcpus take turns: `round-robin` with a fixed number of \
        instructions each, `random` with a number drawn for each turn, or `races` with turns that bring \
        threads into each other's way: in some phases short ones, in others of any length, of which most \
        end in front of atomics, futex calls or shared stores. With `pct` (probabilistic concurrency \
        testing) they have priorities, which are drawn for an epoch and change at a few points of it.",
    args: &["mode"],
    variadic: false,
    groups: &[&[
        key(
            "mode",
            ValueType::Choice(&["round-robin", "random", "races", "pct"]),
            "Fixed or drawn turns.",
        )
        .default("round-robin"),
        key(
            "quantum",
            ValueType::Int(1, 1_000_000_000),
            "Instructions per turn, for `round-robin`.",
        )
        .default("10000"),
        key(
            "min",
            ValueType::Int(1, 1_000_000_000),
            "The shortest turn, in instructions, for `random`.",
        )
        .default("1"),
        key(
            "max",
            ValueType::Int(1, 1_000_000_000),
            "The longest turn or epoch, in instructions; by default 20000 for `random`, else 1000000.",
        ),
        key(
            "depth",
            ValueType::Int(1, 16),
            "For `pct`: how many orderings of threads a bug may need.",
        )
        .default("3"),
    ]],
};

/// What is done with a console.
pub static CONSOLE: SectionDef = SectionDef {
    name: "console",
    doc: "What is kept of the node's serial console.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "capture",
            ValueType::Bool,
            "Whether it is written to `consoles/NODE.log`.",
        )
        .default("true"),
        key("limit", ValueType::Size, "How much of it is kept at most.").default("16MiB"),
        key(
            "loglevel",
            ValueType::Int(0, 8),
            "How much the kernel says: 0 (nothing) to 8 (everything).",
        )
        .default("4"),
    ]],
};

/// What a node or a template can say.
const MACHINE: &[KeyDef] = &[
    key(
        "template",
        ValueType::Names(NameKind::Template),
        "Templates whose settings are taken over, in this order; later ones win, and \
         the node's own win over all.",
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
        "The kernel of this node, if it is not the scenario's.",
    ),
    key(
        "cmdline",
        ValueType::Text,
        "Words to add to the kernel's command line, where they win. `debian` has \
         `mitigations=off init_on_alloc=0 psi=0` there.",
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
        "RAM, a whole number of 4 KiB pages.",
    )
    .default("256MiB"),
    key(
        "vcpus",
        ValueType::Int(1, 8),
        "How many processors the node has.",
    )
    .default("1"),
    key(
        "cpu",
        ValueType::Choice(&["v2", "v3"]),
        "The level of x86-64 that the processors have. `v3` has AVX2, FMA, BMI2 and the \
         like, which some programs demand, and which the exact engine has on any host. It is the default, \
         unless the scenario says `engine \"kvm\"`.",
    ),
    key(
        "interleave",
        ValueType::Block(&INTERLEAVE),
        "How the vcpus take turns.",
    ),
    key(
        "speed",
        ValueType::Int(1, 100_000),
        "Instructions that a vcpu executes per microsecond of virtual time.",
    )
    .default("1000"),
    key("disk", ValueType::Named(&DISK), "A disk.").many(),
    key(
        "network",
        ValueType::Named(&NIC),
        "A network that the node is on.",
    )
    .many(),
    key(
        "clock",
        ValueType::Block(&CLOCK),
        "How the node's clock differs from true time.",
    ),
    key(
        "tag",
        ValueType::Names(NameKind::Tag),
        "Labels that faults and properties can aim at: `tag=\"db\"`.",
    )
    .many(),
    key(
        "role",
        ValueType::Names(NameKind::Role),
        "What the node is in the system, e.g. `client`; faults spare no role by themselves.",
    )
    .many(),
    key(
        "console",
        ValueType::Block(&CONSOLE),
        "What is kept of the console.",
    ),
    key(
        "engine",
        ValueType::Choice(&["auto", "exact", "kvm"]),
        "The engine of this node, if it is not the scenario's.",
    ),
    key(
        "pin",
        ValueType::Ints(0, 4095),
        "Cores of the host that the node's thread is bound to; no effect on the result.",
    ),
];

/// Settings for several nodes.
pub static TEMPLATE: SectionDef = SectionDef {
    name: "template",
    doc: "Settings that several nodes share. It has the keys of a node, except `replicas`.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The template's name.",
        )],
        MACHINE,
    ],
};

/// A machine, or several.
pub static NODE: SectionDef = SectionDef {
    name: "node",
    doc: "A machine of the cluster. With several names, or with `replicas`, there are several alike.",
    args: &["name"],
    variadic: true,
    groups: &[
        &[
            key(
                "name",
                ValueType::Names(NameKind::Definition),
                "The name, or names. Letters, digits and `-`; it is also the host name.",
            ),
            key(
                "replicas",
                ValueType::Int(1, 4096),
                "How many there are: `node \"n\" replicas=3` makes n1, n2 and n3. Where nodes are \
                 selected, `n` is all of them.",
            ),
        ],
        MACHINE,
    ],
};
