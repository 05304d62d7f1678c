//! Every Compose key, with its type if it is supported and its consequence if it is not.

use crate::context::{ComposeContext, clip, suggest};
use crate::scalars;
use crate::yaml::{Yaml, YamlValue};

use KeyRule::{
    Any, Block, Choice, Command, Duration, Flag, Ignored, List, Named, Newer, Only, Prefixed,
    Refused, Required, Size, Text,
};
use chaosrun_model::ModelRule;

enum KeyRule {
    /// Has no meaning in a simulation, so it is neither checked nor reported.
    Any,
    Text,
    Flag,
    Size,
    Duration,
    /// A string or a list of strings.
    Command,
    Choice(&'static [&'static str]),
    List(&'static KeyRule),
    /// A mapping whose keys the user chooses.
    Named(&'static KeyRule),
    Block(KeyTable),
    Required(&'static KeyRule),
    /// These values are supported, and the rule applies to all others.
    Only(&'static [&'static str], &'static KeyRule),
    /// Values with this prefix are supported, and the rule applies to all others.
    Prefixed(&'static str, &'static KeyRule),
    /// The first rule applies if the machine model has the feature, and otherwise the second.
    Newer(ModelRule, &'static KeyRule, &'static KeyRule),
    /// A warning with its consequence.
    Ignored(&'static str),
    /// An error with its reason.
    Refused(&'static str),
}

/// Space-separated keys and their rule.
type KeyTable = &'static [(&'static str, KeyRule)];

const PROJECT: KeyTable = &[
    ("version", Any),
    ("name", Text),
    ("services", Named(&Block(SERVICE))),
    ("networks", Named(&Block(NETWORK))),
    ("volumes", Named(&Block(VOLUME))),
    ("secrets configs", Named(&Block(SECRET))),
    ("include", List(&Any)),
    ("models", Ignored("no model runner is started")),
];

const AMD64: &[&str] = &[
    "",
    "linux",
    "amd64",
    "linux/amd64",
    "linux/x86_64",
    "linux/amd64/v2",
    "linux/amd64/v3",
];
const OLD_MODEL: KeyRule = Ignored("it needs a newer machine model");
const REPLICAS: KeyRule = Newer(ModelRule::ServiceReplicas, &Text, &Only(&["1"], &OLD_MODEL));
const NETWORK_MODE: KeyRule = Only(
    &["", "none", "bridge", "default"],
    &Refused(
        "a node can't share the network stack of the host or of another project; use `networks`",
    ),
);
const CPU: KeyRule = Ignored("the node has one vCPU to itself, without a quota");
const PIDS: KeyRule = Ignored("only the node's memory limits the number of processes");
const DEVICES: KeyRule = Refused("a node can't use the host's devices");
const IPV6: KeyRule = Ignored("nodes only get IPv4 addresses");
const MAC: KeyRule = Ignored("the MAC address is derived from the IPv4 address");
const DRIVER: KeyRule = Ignored("the network is a simulated Ethernet switch with default settings");
const PRIVILEGES: KeyRule =
    Ignored("root has all capabilities on its node, and other users gain none");

const SERVICE: KeyTable = &[
    (
        "image container_name hostname user restart working_dir pull_policy stop_signal",
        Text,
    ),
    ("ports expose labels", Any),
    ("command entrypoint", Command),
    ("profiles tmpfs group_add links", List(&Text)),
    ("init", Flag),
    ("mem_limit", Size),
    ("environment", Named(&Text)),
    ("env_file", List(&Block(ENV_FILE))),
    ("build", Block(BUILD)),
    ("depends_on", Named(&Block(DEPENDENCY))),
    ("healthcheck", Block(HEALTHCHECK)),
    ("networks", Named(&Block(ATTACHMENT))),
    ("volumes", List(&Block(MOUNT))),
    ("post_start", List(&Block(HOOK))),
    ("secrets configs", List(&Block(SECRET_USE))),
    ("extends", Block(&[("service file", Text)])),
    ("deploy", Block(DEPLOY)),
    ("scale", REPLICAS),
    (
        "platform",
        Only(AMD64, &Refused("nodes run `linux/amd64` only")),
    ),
    (
        "network_mode",
        Newer(
            ModelRule::Sidecars,
            &Prefixed("service:", &NETWORK_MODE),
            &NETWORK_MODE,
        ),
    ),
    (
        "pid ipc",
        Only(
            &["", "private", "shareable"],
            &Refused("each service has its own kernel, so it can't share processes or memory"),
        ),
    ),
    (
        "volumes_from",
        Refused("the volumes would be missing; mount named volumes in both services"),
    ),
    ("devices gpus", DEVICES),
    (
        "provider models external_links",
        Refused("nothing outside the simulation is reachable; run it as a service"),
    ),
    (
        "use_api_socket",
        Only(&["false"], &Refused("the simulation has no Docker daemon")),
    ),
    (
        "pre_start",
        Refused("the hook would not run; make it a service and wait for its completion"),
    ),
    (
        "pre_stop",
        Ignored("the hook does not run before the service stops"),
    ),
    (
        "annotations label_file",
        Ignored("nodes carry no container metadata"),
    ),
    (
        "attach logging",
        Ignored("the service's output goes to the node's console log"),
    ),
    ("blkio_config", Ignored("disk bandwidth is not limited")),
    ("cap_add cap_drop privileged", PRIVILEGES),
    (
        "security_opt device_cgroup_rules",
        Ignored("no security profile restricts the service"),
    ),
    (
        "cgroup cgroup_parent uts userns_mode",
        Ignored("the service has its own kernel and shares no namespace or cgroup with the host"),
    ),
    ("cpus cpuset cpu_count cpu_percent cpu_shares", CPU),
    ("cpu_quota cpu_period cpu_rt_period cpu_rt_runtime", CPU),
    (
        "credential_spec isolation runtime",
        Ignored("the service runs as a Linux process in a virtual machine"),
    ),
    (
        "develop",
        Ignored("host files are copied once and not watched"),
    ),
    (
        "dns dns_opt dns_search",
        Ignored("only the names and aliases of nodes resolve"),
    ),
    (
        "domainname",
        Ignored("the node has no domain; put the full name in `hostname`"),
    ),
    (
        "extra_hosts",
        Newer(ModelRule::ContainerNames, &Named(&Command), &OLD_MODEL),
    ),
    ("mac_address", MAC),
    (
        "mem_reservation mem_swappiness memswap_limit",
        Ignored("the node has no swap, and only `mem_limit` sets its memory"),
    ),
    (
        "oom_kill_disable oom_score_adj",
        Ignored("the node's OOM killer uses its defaults"),
    ),
    ("pids_limit", PIDS),
    (
        "pull_refresh_after",
        Ignored("the image stays pinned to its digest"),
    ),
    (
        "read_only",
        Newer(
            ModelRule::OpenPolicies,
            &Flag,
            &Only(&["false"], &OLD_MODEL),
        ),
    ),
    (
        "shm_size",
        Newer(ModelRule::ContainerLimits, &Size, &OLD_MODEL),
    ),
    (
        "stdin_open tty",
        Only(
            &["false"],
            &Ignored("the service has no terminal or input, so an interactive shell exits at once"),
        ),
    ),
    (
        "stop_grace_period",
        Newer(ModelRule::OpenPolicies, &Duration, &OLD_MODEL),
    ),
    (
        "storage_opt",
        Ignored("the root file system has 4 GiB for writes"),
    ),
    (
        "sysctls",
        Newer(ModelRule::ContainerLimits, &Named(&Text), &OLD_MODEL),
    ),
    (
        "ulimits",
        Newer(
            ModelRule::ContainerLimits,
            &Named(&Block(&[("soft hard", Text)])),
            &OLD_MODEL,
        ),
    ),
];

const ENV_FILE: KeyTable = &[
    ("path", Required(&Text)),
    ("required", Flag),
    ("format", Choice(&["raw"])),
];

const BUILD: KeyTable = &[
    ("context dockerfile target", Text),
    ("args", Named(&Text)),
    ("labels", Any),
    (
        "platforms",
        List(&Only(
            AMD64,
            &Ignored("the image is built for `linux/amd64` only"),
        )),
    ),
    (
        "dockerfile_inline",
        Refused("move the text to a file and name it in `dockerfile`"),
    ),
    (
        "additional_contexts secrets ssh",
        Refused("the build would lack these inputs; build the image first and name it in `image`"),
    ),
    (
        "cache_from cache_to no_cache no_cache_filter pull",
        Ignored("the builder uses its local cache of layers and base images"),
    ),
    (
        "network extra_hosts",
        Ignored("the build uses the builder's default network"),
    ),
    (
        "entitlements privileged isolation shm_size ulimits",
        Ignored("the build has the builder's default privileges and limits"),
    ),
    (
        "tags provenance sbom",
        Ignored("the image gets no extra tags or attestations"),
    ),
];

const DEPENDENCY: KeyTable = &[
    (
        "condition",
        Choice(&[
            "service_started",
            "service_healthy",
            "service_completed_successfully",
        ]),
    ),
    ("required", Flag),
    (
        "restart",
        Only(
            &["false"],
            &Ignored("the service does not restart with its dependency"),
        ),
    ),
];

const HEALTHCHECK: KeyTable = &[
    ("test", List(&Text)),
    ("disable", Flag),
    ("timeout interval start_period start_interval", Duration),
    ("retries", Text),
];

const HOOK: KeyTable = &[
    ("command", Required(&Command)),
    ("user working_dir", Text),
    ("environment", Named(&Text)),
    ("privileged", PRIVILEGES),
];

const ATTACHMENT: KeyTable = &[
    ("aliases", List(&Text)),
    ("ipv4_address", Text),
    ("ipv6_address", IPV6),
    ("mac_address", MAC),
    ("driver_opts", DRIVER),
    (
        "link_local_ips",
        Ignored("the node has one address on each network"),
    ),
    (
        "interface_name priority gw_priority",
        Ignored("interfaces have default names and order, and there is no gateway"),
    ),
];

const MOUNT: KeyTable = &[
    ("type", Required(&Choice(&["volume", "bind", "tmpfs"]))),
    ("source", Text),
    ("target", Required(&Text)),
    ("read_only", Flag),
    ("consistency", Any),
    (
        "bind",
        Block(&[
            ("create_host_path", Flag),
            ("selinux", Any),
            (
                "propagation recursive",
                Ignored("the directory is copied, so mounts don't propagate"),
            ),
        ]),
    ),
    (
        "volume",
        Block(&[
            ("subpath", Text),
            ("labels", Any),
            (
                "nocopy",
                Only(
                    &["false"],
                    &Ignored("the volume starts with the image's files"),
                ),
            ),
        ]),
    ),
    ("tmpfs", Block(&[("size", Size), ("mode", Text)])),
    (
        "image",
        Refused("images can't be mounted; copy the files in a Dockerfile"),
    ),
];

const DEPLOY: KeyTable = &[
    ("replicas", REPLICAS),
    ("labels", Any),
    ("resources", Block(RESOURCES)),
    (
        "restart_policy",
        Newer(ModelRule::OpenPolicies, &Block(RESTART_POLICY), &OLD_MODEL),
    ),
    (
        "mode endpoint_mode placement",
        Ignored("each replica runs on a node of its own"),
    ),
    (
        "rollback_config update_config",
        Ignored("only a scenario's faults upgrade the service"),
    ),
];

const RESTART_POLICY: KeyTable = &[
    ("condition", Choice(&["none", "on-failure", "any"])),
    (
        "delay window max_attempts",
        Ignored("the service restarts after a short delay, without a limit"),
    ),
];

const RESOURCES: KeyTable = &[
    (
        "limits",
        Block(&[("memory", Size), ("cpus", CPU), ("pids", PIDS)]),
    ),
    (
        "reservations",
        Block(&[
            ("memory", Ignored("only `limits` sets the node's memory")),
            ("cpus", CPU),
            ("devices generic_resources", DEVICES),
        ]),
    ),
];

const NETWORK: KeyTable = &[
    ("name labels internal attachable", Any),
    ("driver", Only(&["bridge"], &DRIVER)),
    ("driver_opts", DRIVER),
    (
        "external",
        Only(
            &["false"],
            &Ignored("only this project's services are on the network"),
        ),
    ),
    (
        "enable_ipv4",
        Only(&["true"], &Refused("nodes only get IPv4 addresses")),
    ),
    ("enable_ipv6", Only(&["false"], &IPV6)),
    (
        "ipam",
        Block(&[
            (
                "driver options",
                Only(&["default"], &Ignored("addresses are assigned in order")),
            ),
            ("config", List(&Block(ADDRESS_POOL))),
        ]),
    ),
];

const ADDRESS_POOL: KeyTable = &[
    ("subnet", Text),
    (
        "gateway",
        Ignored("the network has no gateway, and a node may get this address"),
    ),
    (
        "ip_range aux_addresses",
        Ignored("a node without `ipv4_address` may get any free address of the subnet"),
    ),
];

const VOLUME: KeyTable = &[
    ("name", Text),
    ("labels", Any),
    (
        "driver driver_opts",
        Only(
            &["local"],
            &Ignored("the volume is simulated storage that starts with the image's files"),
        ),
    ),
    (
        "external",
        Only(
            &["false"],
            &Ignored("the volume starts without the data that it has on the host"),
        ),
    ),
];

const SECRET: KeyTable = &[
    ("file content environment", Text),
    ("name labels", Any),
    (
        "external driver driver_opts",
        Only(
            &["false"],
            &Ignored("only `file`, `content` or `environment` provides the value"),
        ),
    ),
    (
        "template_driver",
        Ignored("the content is not expanded as a template"),
    ),
];

const SECRET_USE: KeyTable = &[
    ("source", Required(&Text)),
    ("target", Text),
    (
        "uid gid mode",
        Ignored("the file belongs to root, and all users can read it"),
    ),
];

/// Reports unknown keys, unsupported keys and values of the wrong type in a project in long syntax.
pub(crate) fn check_project(cx: &mut ComposeContext, project: &Yaml) {
    check_block(cx, project, "", PROJECT);
}

fn check_block(cx: &mut ComposeContext, node: &Yaml, parent: &str, table: KeyTable) {
    let rules = || {
        table
            .iter()
            .flat_map(|(keys, rule)| keys.split(' ').map(move |key| (key, rule)))
    };
    for (key, value) in node.entries().filter(|(key, _)| !key.starts_with("x-")) {
        if let Some((_, rule)) = rules().find(|(known, _)| *known == key) {
            check_value(cx, value, key, rule);
            continue;
        }
        let help = suggest(key, rules().map(|(key, _)| key));
        let help = help
            .as_deref()
            .unwrap_or("check its indentation; a custom key must start with `x-`");
        let message = match parent {
            "" => format!("`{}` is not a top-level Compose key", clip(key)),
            _ => format!("`{}` is not a Compose key in `{}`", clip(key), clip(parent)),
        };
        cx.error(value.key_span, &message, "unknown key", help);
    }
    for (key, rule) in rules() {
        if matches!(rule, Required(_)) && node[key].is_null() {
            let message = format!("an entry of `{parent}` has no `{key}`");
            cx.error(
                node.span,
                &message,
                "incomplete entry",
                &format!("add `{key}`"),
            );
        }
    }
}

fn check_value(cx: &mut ComposeContext, node: &Yaml, key: &str, rule: &KeyRule) {
    let text = node.text();
    let is_one_of = |values: &[&str]| text.is_some_and(|text| values.contains(&text));
    let mut require = |is_valid: bool, expected: &str| {
        if !is_valid {
            cx.invalid(node.span, key, expected);
        }
    };
    match (rule, &node.value) {
        (Any, _) | (_, YamlValue::Null) => {}
        (Only(values, _), _) if is_one_of(values) => {}
        (Prefixed(prefix, _), _) if text.is_some_and(|text| text.starts_with(prefix)) => {}
        (Newer(feature, new, old), _) => {
            check_value(cx, node, key, if cx.has(*feature) { new } else { old })
        }
        (Only(_, rule) | Prefixed(_, rule) | Required(rule), _) => check_value(cx, node, key, rule),
        (Ignored(help), _) => cx.warn(
            node.key_span,
            &format!("`{key}` is ignored"),
            "has no effect",
            help,
        ),
        (Refused(help), _) => {
            let message = format!("this `{key}` setting is not supported");
            cx.error(node.key_span, &message, "can't be simulated", help);
        }
        (Command, YamlValue::List(_)) => check_value(cx, node, key, &List(&Text)),
        (Text | Command, _) => require(
            text.is_some(),
            "a string; quote it if it contains `: ` or brackets",
        ),
        (Flag, _) => require(node.flag().is_some(), "`true` or `false`"),
        (Size, _) => require(
            text.and_then(scalars::size_bytes).is_some(),
            "a size such as `512m`",
        ),
        (Duration, _) => require(
            text.and_then(scalars::duration_ms).is_some(),
            "a duration such as `1m30s`",
        ),
        (Choice(values), _) => require(is_one_of(values), &format!("`{}`", values.join("` or `"))),
        (List(rule), YamlValue::List(items)) => {
            require(
                !items.iter().any(Yaml::is_null),
                "a list without null items",
            );
            items
                .iter()
                .for_each(|item| check_value(cx, item, key, rule));
        }
        (List(_), _) => require(false, "a list"),
        (Named(rule), YamlValue::Map(map)) => map
            .iter()
            .for_each(|(name, value)| check_value(cx, value, name, rule)),
        (Named(Text), _) => require(false, "`NAME: value` entries or `- NAME=value` items"),
        (Block(table), YamlValue::Map(_)) => check_block(cx, node, key, table),
        (Named(_) | Block(_), _) => require(false, "a mapping"),
    }
}
