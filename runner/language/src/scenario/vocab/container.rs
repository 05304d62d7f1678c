//! The vocabulary of containers: images, Compose files, start order and volumes.

use super::{KeyDef, NameKind, SectionDef, ValueType, key};

pub(super) const CONDITIONS: ValueType = ValueType::Choice(&["started", "healthy", "completed"]);

pub(super) static COMPOSE: SectionDef = SectionDef {
    name: "compose",
    doc: "Adds a guest and a node for each service of a [Compose file](COMPOSE.md). As with `include`, \
     blocks with the same names in this file override their settings.",
    args: &["path"],
    variadic: false,
    groups: &[&[
        key("path", ValueType::Path, "The Compose file.").required(),
        key(
            "override",
            ValueType::Path,
            "A file to merge over it, like a further `-f`.",
        )
        .many(),
        key("profile", ValueType::Texts, "Profiles to enable.").many(),
        key(
            "env-file",
            ValueType::Path,
            "A file of variables to use instead of `.env`.",
        )
        .many(),
    ]],
};

static BUILD_IMAGE: SectionDef = SectionDef {
    name: "build-image",
    doc: "A container image that the host's Docker, podman or buildah builds. It is rebuilt when its \
     context or Dockerfile changes.",
    args: &["context"],
    variadic: false,
    groups: &[&[
        key(
            "context",
            ValueType::Path,
            "The directory of the build context.",
        )
        .required(),
        key(
            "dockerfile",
            ValueType::Path,
            "The Dockerfile, if it is not the one in the context.",
        ),
        key("target", ValueType::Text, "The stage to build."),
        key("arg", ValueType::Map, "Build arguments.").many(),
    ]],
};

static POST_START: SectionDef = SectionDef {
    name: "post-start",
    doc: "A command that runs in the container each time it has started, and must exit with code 0.",
    args: &["command"],
    variadic: true,
    groups: &[&[
        key(
            "command",
            ValueType::Texts,
            "The program and its arguments.",
        )
        .required(),
        key(
            "user",
            ValueType::Text,
            "The user, if it is not the container's.",
        ),
        key(
            "cwd",
            ValueType::Text,
            "The working directory, if it is not the container's.",
        ),
        key("env", ValueType::Map, "Additional environment variables.").many(),
    ]],
};

/// Docker's names of resource limits, in the order of their numbers in getrlimit(2).
pub const RESOURCE_LIMITS: &[&str] = &[
    "cpu",
    "fsize",
    "data",
    "stack",
    "core",
    "rss",
    "nproc",
    "nofile",
    "memlock",
    "as",
    "locks",
    "sigpending",
    "msgqueue",
    "nice",
    "rtprio",
    "rttime",
];

const LIMIT: ValueType = ValueType::Int(-1, i64::MAX);

static ULIMIT: SectionDef = SectionDef {
    name: "ulimit",
    doc: "A resource limit of the container, as in `docker run --ulimit`. -1 means unlimited.",
    args: &["resource", "soft"],
    variadic: false,
    groups: &[&[
        key(
            "resource",
            ValueType::Choice(RESOURCE_LIMITS),
            "The resource; see getrlimit(2).",
        )
        .required(),
        key("soft", LIMIT, "The limit.").required(),
        key(
            "hard",
            LIMIT,
            "The ceiling to which a program may raise it. The default is `soft`.",
        ),
    ]],
};

/// The keys of a guest that apply only to images.
pub(crate) const IMAGE_KEYS: &[KeyDef] = &[
    key("build-image", ValueType::Block(&BUILD_IMAGE), "A container image to build.").since(2),
    key("image-tag", ValueType::Text, "The image to take from an archive that has several, e.g. `app:2`.")
        .since(2),
    key(
        "pull",
        ValueType::Choice(&["missing", "always", "never"]),
        "Where an image comes from that is not [pinned](COMPOSE.md#registries): the local Docker or \
         podman and then its registry, only its registry, or only the local engine.",
    ).since(2)
    .default("missing"),
    key("groups", ValueType::Texts, "Additional groups of the container's user, by name or ID.").since(2),
    key(
        "init",
        ValueType::Bool,
        "Whether the container's PID 1 reaps orphans and forwards signals, as with `docker run --init`.",
    ).since(2)
    .default("false"),
    key("read-only", ValueType::Bool, "Whether the container can write only to its mounts.")
        .since(5)
        .default("false"),
    key("stop-signal", ValueType::Text, "The signal that replaces the image's `StopSignal`.").since(2),
    key(
        "stop-grace",
        ValueType::Duration,
        "The time that a Compose service gets to exit after that signal, unless a fault has a `grace` of its \
         own. The default is 10 s, and at most 30 s count.",
    ).since(5),
    key(
        "image-volumes",
        ValueType::Size,
        "Adds a disk of this size for each `VOLUME` of the image at which nothing is mounted. The disks \
         are named `image-1`, `image-2` and so on.",
    ).since(2),
    key("post-start", ValueType::Block(&POST_START), "A command to run after the start.").since(2).many(),
    key("ulimit", ValueType::Block(&ULIMIT), "A resource limit.").since(3).many(),
];

static DEPENDS_ON: SectionDef = SectionDef {
    name: "depends-on",
    doc: "Delays the first start of the node's programs until other nodes have reached a state. Restarts \
     do not wait again.",
    args: &["node"],
    variadic: false,
    groups: &[&[
        key(
            "node",
            ValueType::Text,
            "A node, or the name of a `node` block with replicas.",
        )
        .required(),
        key(
            "condition",
            CONDITIONS,
            "Whether its programs must have started, be ready, or have exited with code 0.",
        )
        .default("started"),
        key("delay", ValueType::Duration, "The time to wait after that.").default("0"),
    ]],
};

static VOLUME: SectionDef = SectionDef {
    name: "volume",
    doc: "Mounts a [shared volume](COMPOSE.md#shared-volumes). All nodes that name it see the same files.",
    args: &["source"],
    variadic: false,
    groups: &[&[
        key(
            "source",
            ValueType::Name(NameKind::Free),
            "The volume's name.",
        )
        .required(),
        key(
            "mount",
            ValueType::Text,
            "The absolute path to mount it at.",
        )
        .required(),
        key(
            "subpath",
            ValueType::Text,
            "A directory in the volume to mount instead of its root.",
        ),
        key(
            "read-only",
            ValueType::Bool,
            "Whether this node can only read it.",
        )
        .default("false"),
    ]],
};

static TMPFS: SectionDef = SectionDef {
    name: "tmpfs",
    doc: "Mounts an empty file system in the node's memory.",
    args: &["mount"],
    variadic: false,
    groups: &[&[
        key(
            "mount",
            ValueType::Text,
            "The absolute path to mount it at.",
        )
        .required(),
        key(
            "options",
            ValueType::Text,
            "Mount options, e.g. `size=64m,mode=1777`.",
        ),
    ]],
};

static BIND: SectionDef = SectionDef {
    name: "bind",
    doc: "Mounts a directory of the node at a second path, such as one in a \
         [sidecar](COMPOSE.md#sidecars).",
    args: &["mount"],
    variadic: false,
    groups: &[&[
        key(
            "mount",
            ValueType::Text,
            "The absolute path to mount it at.",
        )
        .required(),
        key(
            "from",
            ValueType::Text,
            "The absolute path of the directory in the node.",
        )
        .required(),
        key(
            "read-only",
            ValueType::Bool,
            "Whether writes through this path fail.",
        )
        .default("false"),
    ]],
};

static HOST: SectionDef = SectionDef {
    name: "host",
    doc: "A name that resolves only on this node, and hides any other meaning of that name.",
    args: &["hostname", "target"],
    variadic: false,
    groups: &[&[
        key("hostname", ValueType::Text, "The name.").required(),
        key("target", ValueType::Text, "An IPv4 address, or a node.").required(),
    ]],
};

/// The keys of nodes and templates that relate them to other nodes, or mount something other than a disk.
pub(super) const STACK_KEYS: &[KeyDef] = &[
    key(
        "hostname",
        ValueType::Text,
        "The host name, if it is not the node's name. Both resolve.",
    )
    .since(2),
    key(
        "alias",
        ValueType::Texts,
        "Further names that resolve to the node's address.",
    )
    .since(2)
    .many(),
    key(
        "depends-on",
        ValueType::Block(&DEPENDS_ON),
        "A node to wait for.",
    )
    .since(2)
    .many(),
    key(
        "volume",
        ValueType::Block(&VOLUME),
        "A shared volume to mount.",
    )
    .since(2)
    .many(),
    key(
        "tmpfs",
        ValueType::Block(&TMPFS),
        "A file system in memory.",
    )
    .since(2)
    .many(),
    key(
        "bind",
        ValueType::Block(&BIND),
        "A directory to mount at a second path.",
    )
    .since(3)
    .many(),
    key(
        "spared-from",
        ValueType::Texts,
        "The fault kinds and families that never hit the node, or `all`. See \
         [sparing a service](COMPOSE.md#sparing-a-service).",
    )
    .since(5)
    .many(),
    key("host", ValueType::Block(&HOST), "A name to resolve.")
        .since(3)
        .many(),
    key(
        "sysctl",
        ValueType::Map,
        "Kernel parameters, such as `net.core.somaxconn=1024`.",
    )
    .since(3)
    .many(),
];
