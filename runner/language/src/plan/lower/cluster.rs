//! Lowering of `node` blocks: templates, replicas, memory, vCPU scheduling, guests and network
//! interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;

use super::enums::choice;
use super::{Lowerer, NodeSymbol, clip, sorted};
use crate::plan::guest::{GuestSource, GuestSpec};
use crate::plan::kernel::{DebianKernel, KernelName};
use crate::plan::model::{
    ClockSpec, ConsoleSpec, CpuLevel, DEFAULT_DATE_NS, EngineSetting, InterleaveSpec, KernelSpec,
    NicSpec, NodeSpec, ProcessSpec,
};
use crate::scenario::block::{ScenarioBlock, merge};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};

/// The maximum number of nodes in a scenario.
const MAX_NODES: usize = 4096;

/// A machine has 64 virtio devices, two of which are the control channel and the entropy source.
const MAX_DISKS_AND_NETWORKS: usize = 62;

/// The minimum RAM into which a kernel can be loaded.
const MIN_MEMORY_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum InterleaveMode {
    RoundRobin,
    Random,
    Races,
    Pct,
}

/// The names of the nodes that a `node` block defines, with replicas expanded.
pub(super) fn names_of(block: &ScenarioBlock) -> Vec<String> {
    match (&block.name, block.unsigned("replicas")) {
        (Some(name), Some(count)) => (1..=count).map(|i| format!("{}{i}", name.value)).collect(),
        (Some(name), None) => vec![name.value.clone()],
        (None, _) => Vec::new(),
    }
}

pub(super) fn templates(body: &ScenarioBlock) -> BTreeMap<String, Arc<ScenarioBlock>> {
    let blocks = body.blocks("template");
    blocks
        .filter_map(|b| Some((b.name.as_ref()?.value.clone(), Arc::clone(b))))
        .collect()
}

impl Lowerer<'_> {
    pub(super) fn duplicate_name(&mut self, what: &str, name: &str, span: Span, first: Span) {
        let diag = Diag::error(
            codes::DUPLICATE_NAME,
            format!("{what} `{}` is defined twice", clip(name)),
        )
        .label(span, "second definition");
        self.push(
            diag.label_opt(Some(first).filter(|f| *f != span), "first definition")
                .help("rename one of them"),
        );
    }

    /// Returns the node names listed in `leave-out`, and reports those that are undefined.
    fn omitted_nodes(&mut self, body: &ScenarioBlock) -> BTreeSet<String> {
        let names = body.texts("leave-out");
        let mut unknown: BTreeMap<_, _> =
            names.iter().map(|name| (&name.value, name.span)).collect();
        for known in body
            .blocks("node")
            .flat_map(|block| names_of(block))
            .take(2 * MAX_NODES)
        {
            unknown.remove(&known);
        }
        for (name, span) in unknown {
            self.push(
                Diag::error(
                    codes::UNDEFINED_NAME,
                    format!("unknown node `{}`", clip(name)),
                )
                .label(span, "not defined")
                .help(
                    "`leave-out` takes the names of individual nodes; `chaosrun plan` lists them",
                ),
            );
        }
        names.into_iter().map(|name| name.value).collect()
    }

    /// Lowers all nodes, applying templates and expanding replicas.
    pub(super) fn nodes(&mut self, body: &ScenarioBlock) -> Vec<NodeSpec> {
        let templates = templates(body);
        let default_kernel = match body.block("kernel") {
            Some(block) => self.kernel(&Arc::clone(block)),
            None => {
                let choice = self.with_default_suite(DebianKernel::default());
                let image = self.named_kernel(&choice.name(), body.span);
                image.map(|image| KernelSpec {
                    name: KernelName::Debian,
                    choice,
                    image,
                    initrd: None,
                    modules: Vec::new(),
                })
            }
        };
        let mut out = Vec::new();
        let omitted_nodes = self.omitted_nodes(body);
        for block in body.blocks("node") {
            let Some(name) = &block.name else { continue };
            let joined = self.with_templates(block, &templates);
            let count = block.unsigned("replicas");
            let mut names = names_of(block);
            names.retain(|name| !omitted_nodes.contains(name));
            if names.is_empty() {
                continue;
            }
            if out.len() + names.len() > MAX_NODES {
                self.push(
                    Diag::error(
                        codes::TOO_MANY_NODES,
                        format!("the scenario has more than {MAX_NODES} nodes"),
                    )
                    .label(name.span, "exceeds the limit")
                    .help("use fewer replicas"),
                );
                return out;
            }
            let first_pending = self.pending_texts.len();
            let before = out.len();
            let mut first = self.node(&joined, body, default_kernel.as_ref());
            self.add_volumes(&joined, &mut first);
            for node_name in names {
                if let Some(index) = self.node_index.get(&node_name) {
                    let earlier = self.nodes[*index].span;
                    self.duplicate_name("node", &node_name, name.span, earlier);
                    continue;
                }
                let node = NodeSpec {
                    name: node_name,
                    ..first.clone()
                };
                self.register_node(&node, name.span);
                self.node_blocks.push(Arc::clone(&joined));
                out.push(node);
            }
            self.set_pending_nodes(first_pending, &(before..out.len()));
            if count.is_some() {
                let all = (before..out.len()).collect();
                self.replicas.insert(name.value.clone(), all);
            }
        }
        if out.is_empty() && !self.diags.has_errors() {
            self.push(
                Diag::error(codes::NO_NODES, "the scenario has no nodes")
                    .label(body.span, "nothing to run")
                    .help("add `node \"n1\"`; in TOML a table `[node.n1]`"),
            );
        }
        self.sets.insert("all".into(), (0..out.len()).collect());
        out
    }

    pub(super) fn with_templates(
        &mut self,
        block: &Arc<ScenarioBlock>,
        templates: &BTreeMap<String, Arc<ScenarioBlock>>,
    ) -> Arc<ScenarioBlock> {
        let mut base: Option<ScenarioBlock> = None;
        for name in block.texts("template") {
            self.used.insert(("template", name.value.clone()));
            let Some(joined) = self.template(&name, templates, 0) else {
                continue;
            };
            base = Some(match base {
                Some(base) => merge_node_settings(&base, &joined),
                None => joined,
            });
        }
        match base {
            Some(base) => Arc::new(merge_node_settings(&base, block)),
            None => Arc::clone(block),
        }
    }

    /// Resolves a template, merged with the templates that it inherits from.
    fn template(
        &mut self,
        name: &Spanned<String>,
        templates: &BTreeMap<String, Arc<ScenarioBlock>>,
        depth: usize,
    ) -> Option<ScenarioBlock> {
        let Some(block) = templates.get(&name.value) else {
            let known: Vec<&str> = templates.keys().map(String::as_str).collect();
            let defined = templates.values().next().map(|b| b.span);
            self.report_undefined("template", &name.value, name.span, &known, defined);
            return None;
        };
        if depth > 16 {
            self.push(
                Diag::error(
                    codes::INCLUDE_CYCLE,
                    format!("template `{}` inherits from itself", clip(&name.value)),
                )
                .label(name.span, "completes the cycle")
                .help("remove one of the `template` lines"),
            );
            return None;
        }
        let mut base: Option<ScenarioBlock> = None;
        for inner in block.texts("template") {
            self.used.insert(("template", inner.value.clone()));
            let joined = self.template(&inner, templates, depth + 1)?;
            base = Some(match base {
                Some(base) => merge_node_settings(&base, &joined),
                None => joined,
            });
        }
        Some(match base {
            Some(base) => merge_node_settings(&base, block),
            None => ScenarioBlock::clone(block),
        })
    }

    pub(super) fn register_node(&mut self, node: &NodeSpec, span: Span) {
        let index = self.nodes.len();
        self.node_index.insert(node.name.clone(), index);
        for tag in &node.tags {
            self.tags.entry(tag.clone()).or_default().push(index);
        }
        for role in &node.roles {
            self.roles.entry(role.clone()).or_default().push(index);
        }
        self.nodes.push(NodeSymbol {
            name: node.name.clone(),
            span,
            tags: node.tags.clone(),
            roles: node.roles.clone(),
            networks: node.nics.iter().map(|n| n.network.clone()).collect(),
            disks: node.disks.iter().map(|d| d.name.clone()).collect(),
            guests: node.workloads.iter().map(|w| w.guest.clone()).collect(),
            is_spare: node.is_spare,
        });
    }

    pub(super) fn node(
        &mut self,
        block: &ScenarioBlock,
        body: &ScenarioBlock,
        default_kernel: Option<&KernelSpec>,
    ) -> NodeSpec {
        let kernel = match block.block("kernel") {
            Some(own) => self.kernel(&Arc::clone(own)),
            None => default_kernel.cloned(),
        };
        let kernel = kernel.unwrap_or_else(placeholder_kernel);
        let disks = self.disks(block, kernel.name);
        self.check_device_count(block);
        self.check_binds(block, false);
        let memory_bytes = self.memory(block);
        let clock = block.block("clock").cloned();
        let clock_value = |key: &str| clock.as_ref().and_then(|c| c.int(key)).unwrap_or(0);
        let workloads = self.processes(block);
        self.check_mounts(block, &disks, &workloads, kernel.name);
        let engine = choice(block, "engine")
            .or_else(|| choice(body, "engine"))
            .unwrap_or(EngineSetting::Auto);
        NodeSpec {
            name: String::new(),
            memory_bytes,
            vcpus: block
                .unsigned("vcpus")
                .and_then(|n| u32::try_from(n).ok())
                .unwrap_or(1),
            cpu: choice(block, "cpu").unwrap_or(match engine {
                EngineSetting::Kvm => CpuLevel::V2,
                EngineSetting::Auto | EngineSetting::Exact => CpuLevel::V3,
            }),
            interleave: self.interleave(block),
            instructions_per_us: block.unsigned("speed").unwrap_or(1000),
            engine,
            pin: block
                .ints("pin")
                .into_iter()
                .filter_map(|n| u32::try_from(n).ok())
                .collect(),
            kernel,
            cmdline: block
                .texts("cmdline")
                .into_iter()
                .flat_map(|t| {
                    t.value
                        .split_whitespace()
                        .map(ToOwned::to_owned)
                        .collect::<Vec<_>>()
                })
                .collect(),
            workloads,
            files: self.added_files(block),
            disks,
            nics: self.nics(block),
            clock: ClockSpec {
                date_ns: body.int("date").unwrap_or(DEFAULT_DATE_NS),
                skew_ns: clock_value("skew"),
                drift_ppb: clock_value("drift"),
            },
            tags: sorted(block.texts("tag")),
            roles: sorted(block.texts("role")),
            console: console(block),
            hostname: self.host_names(block, "hostname", 64).pop(),
            aliases: self.host_names(block, "alias", 253),
            depends_on: Vec::new(),
            volumes: Vec::new(),
            tmpfs: BTreeMap::new(),
            upgrades: Vec::new(),
            binds: Vec::new(),
            hosts: self.extra_hosts(block),
            sysctls: self.sysctls(block),
            runs_suite: false,
            is_spare: block.bool("spare"),
        }
    }

    fn check_device_count(&mut self, node: &ScenarioBlock) {
        let count = node.blocks("disk").count() + node.blocks("network").count();
        if count > MAX_DISKS_AND_NETWORKS {
            let title = format!(
                "a node can have at most {MAX_DISKS_AND_NETWORKS} disks and networks in total"
            );
            let diag = Diag::error(codes::OUT_OF_RANGE, title)
                .label(node.span, format!("this node has {count}"));
            self.push(diag.help("remove some, or spread them over several nodes"));
        }
    }

    fn memory(&mut self, block: &ScenarioBlock) -> u64 {
        let bytes = block.amount("memory").unwrap_or(256 << 20);
        let span = block.span_of("memory");
        if !(MIN_MEMORY_BYTES..=1 << 40).contains(&bytes) {
            self.push(
                Diag::error(
                    codes::OUT_OF_RANGE,
                    "`memory` must be between 4 MiB and 1 TiB",
                )
                .label(span, "out of range")
                .help("Linux needs about 64MiB, and a small cluster node about 128MiB"),
            );
        } else if !bytes.is_multiple_of(4096) {
            self.push(
                Diag::error(
                    codes::OUT_OF_RANGE,
                    "`memory` must be a whole number of 4 KiB pages",
                )
                .label(span, "not a multiple of 4 KiB")
                .help("write the size in MiB"),
            );
        }
        bytes
    }

    fn interleave(&mut self, block: &ScenarioBlock) -> InterleaveSpec {
        let Some(block) = block.block("interleave").cloned() else {
            return InterleaveSpec::DEFAULT;
        };
        let mode = choice(&block, "mode").unwrap_or(InterleaveMode::RoundRobin);
        let inapplicable: &[&str] = match mode {
            InterleaveMode::RoundRobin => &["min", "max", "depth"],
            InterleaveMode::Random => &["quantum", "depth"],
            InterleaveMode::Races => &["quantum", "min", "depth"],
            InterleaveMode::Pct => &["quantum", "min"],
        };
        for key in inapplicable.iter().filter(|k| block.has(k)) {
            self.push(
                Diag::error(
                    codes::CONFLICTING_KEYS,
                    format!(
                        "`{key}` does not apply to the mode `{}`",
                        block.text("mode").unwrap_or_default()
                    ),
                )
                .label(block.span_of(key), "unused")
                .help(
                    "`round-robin` takes `quantum`; `random` takes `min` and `max`; `races` \
                     takes `max`; `pct` takes `depth` and `max`",
                ),
            );
        }
        let max = block.unsigned("max").unwrap_or(InterleaveSpec::DEFAULT_MAX);
        match mode {
            InterleaveMode::RoundRobin => InterleaveSpec::RoundRobin {
                quantum: block.unsigned("quantum").unwrap_or(10_000),
            },
            InterleaveMode::Random => self.random_interleave(&block),
            InterleaveMode::Races => InterleaveSpec::Races { max },
            InterleaveMode::Pct => InterleaveSpec::Pct {
                depth: block.unsigned("depth").unwrap_or(3) as u8,
                max,
            },
        }
    }

    fn random_interleave(&mut self, block: &ScenarioBlock) -> InterleaveSpec {
        let (min, max) = (
            block.unsigned("min").unwrap_or(1),
            block.unsigned("max").unwrap_or(20_000),
        );
        if min > max {
            self.push(
                Diag::error(codes::OUT_OF_RANGE, "`min` is larger than `max`")
                    .label(block.span_of("min"), format!("{min}"))
                    .label(block.span_of("max"), format!("{max}"))
                    .help("swap the two values"),
            );
        }
        InterleaveSpec::Random {
            min,
            max: max.max(min),
        }
    }

    fn processes(&mut self, block: &ScenarioBlock) -> Vec<ProcessSpec> {
        self.defer_texts(block, &[], &["env"]);
        let uses: Vec<_> = block.blocks("guest").cloned().collect();
        let mut out: Vec<ProcessSpec> = Vec::new();
        let mut root_guest: Option<(bool, Span)> = None;
        let mut needs: Vec<(String, String, Span)> = Vec::new();
        for guest_use in &uses {
            let Some(name) = guest_use.spanned_text("name") else {
                continue;
            };
            self.used.insert(("guest", name.value.to_owned()));
            let Some((guest, _)) = self.guests.get(name.value) else {
                let known: Vec<String> = self.guests.keys().cloned().collect();
                let known: Vec<&str> = known.iter().map(String::as_str).collect();
                let defined = self.guests.values().map(|(_, s)| *s).min();
                self.report_undefined("guest", name.value, name.span, &known, defined);
                continue;
            };
            let all = guest.needs.iter().cloned();
            needs.extend(all.map(|need| (name.value.to_owned(), need, name.span)));
            let process = process_spec(name.value, guest, block, guest_use);
            let is_packages = matches!(guest.program, GuestSource::Packages { .. });
            if self.is_sidecar(&out, name.value) {
                self.check_sidecar(name.value, name.span);
            } else if guest.program.is_root_filesystem()
                && let Some((others, first)) = root_guest.replace((is_packages, name.span))
                && !(others && is_packages)
            {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "two guests of this node each provide a root file system",
                    )
                    .label(name.span, "second root file system")
                    .label_opt(
                        Some(first).filter(|f| *f != name.span),
                        "first root file system",
                    )
                    .help(
                        "only images can be combined, as sidecars; crates and binaries are added to any \
                         root file \
                         system, and `packages` guests share one",
                    ),
                );
            }
            if out.iter().any(|w| w.guest == name.value) {
                self.push(
                    Diag::error(
                        codes::DUPLICATE_NAME,
                        format!("the node runs the guest `{}` twice", clip(name.value)),
                    )
                    .label(name.span, "listed again here")
                    .help(
                        "define a second guest with the same source, so that faults and \
                         reports can distinguish the processes",
                    ),
                );
                continue;
            }
            let guest = name.value.to_owned();
            let first_pending = self.pending_texts.len();
            self.defer_texts(guest_use, &["args"], &["env"]);
            self.set_pending_guest(first_pending, &guest);
            out.push(process);
        }
        self.check_needs(&out, needs);
        out
    }

    /// Reports guests that wait for a guest which can never become ready. Each entry of `needs` is
    /// a guest, its dependency, and the span where the node lists the guest.
    fn check_needs(&mut self, workloads: &[ProcessSpec], needs: Vec<(String, String, Span)>) {
        for (guest, need, span) in needs {
            let is_cycle = self.depends_on(&need, &guest);
            let is_here = workloads.iter().any(|workload| workload.guest == need);
            let has_probe = self
                .guests
                .get(&need)
                .is_some_and(|(guest, _)| guest.ready.is_some());
            if is_cycle || !(is_here && has_probe) {
                let title = format!("this guest would wait forever for `{}`", clip(&need));
                let diag = Diag::error(codes::MISSING_SOURCE, title).label(span, "never starts");
                self.push(diag.help(match (is_here, is_cycle) {
                    (_, true) => {
                        "the two guests depend on each other; remove one of them from `needs`"
                    }
                    (true, _) => "add a `ready` probe to the needed guest",
                    (false, _) => "add the needed guest to this node, or remove it from `needs`",
                }));
            }
        }
    }

    /// Whether `guest` is `other` or transitively needs it.
    fn depends_on(&self, guest: &str, other: &str) -> bool {
        let mut found = BTreeSet::from([guest]);
        let mut pending = vec![guest];
        while let Some(next) = pending.pop() {
            let needs = self.guests.get(next).map(|(guest, _)| &guest.needs);
            let new = needs.into_iter().flatten().map(String::as_str);
            pending.extend(new.filter(|need| found.insert(need)));
        }
        found.contains(other)
    }

    fn nics(&mut self, block: &ScenarioBlock) -> Vec<NicSpec> {
        let nics: Vec<_> = block.blocks("network").cloned().collect();
        let mut out: Vec<NicSpec> = Vec::new();
        for nic in &nics {
            let Some(name) = &nic.name else { continue };
            self.used.insert(("network", name.value.clone()));
            if !self.networks.contains_key(&name.value) {
                self.undefined_network(&name.value, name.span);
            } else if out.iter().any(|n| n.network == name.value) {
                self.duplicate_name("network", &name.value, name.span, name.span);
            } else {
                // Addresses are assigned once all nodes are known.
                out.push(NicSpec {
                    network: name.value.clone(),
                    address: String::new(),
                    prefix_len: 0,
                    mac: String::new(),
                    aliases: self.host_names(nic, "alias", 253),
                });
            }
        }
        out
    }

    pub(super) fn undefined_network(&mut self, name: &str, span: Span) {
        let known: Vec<String> = self.networks.keys().cloned().collect();
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        let defined = self.networks.values().min().copied();
        self.report_undefined("network", name, span, &known, defined);
    }
}

/// The process of `guest` on a `node`, which lists it in the block `guest_use`.
pub(super) fn process_spec(
    name: &str,
    guest: &GuestSpec,
    node: &ScenarioBlock,
    guest_use: &ScenarioBlock,
) -> ProcessSpec {
    let mut args = guest.args.clone();
    let mut env = guest.env.clone();
    args.extend(guest_use.texts("args").into_iter().map(|text| text.value));
    let overrides = node.map("env").into_iter().chain(guest_use.map("env"));
    env.extend(overrides.map(|(name, value)| (name.value, value)));
    ProcessSpec {
        guest: name.to_owned(),
        args,
        env,
    }
}

fn console(node: &ScenarioBlock) -> ConsoleSpec {
    let empty = ScenarioBlock::empty(&crate::scenario::vocab::CONSOLE, node.span);
    let block = node.block("console").map_or(&empty, Arc::as_ref);
    ConsoleSpec {
        capture: block.bool("capture"),
        limit_bytes: block.amount("limit").unwrap_or(0),
        loglevel: block
            .unsigned("loglevel")
            .and_then(|n| u8::try_from(n).ok())
            .unwrap_or(4),
    }
}

/// Merges node or template settings. If `over` lists guests, they replace those of `base`.
fn merge_node_settings(base: &ScenarioBlock, over: &ScenarioBlock) -> ScenarioBlock {
    let mut base = base.clone();
    base.fields
        .retain(|f| f.key.name != "template" && !(f.key.name == "guest" && over.has("guest")));
    let mut joined = merge(&base, over);
    joined.section = over.section;
    joined.name.clone_from(&over.name);
    joined
}

/// A stand-in for a kernel that failed to resolve. An error has been reported, so the plan is never
/// run.
fn placeholder_kernel() -> KernelSpec {
    KernelSpec {
        name: KernelName::Debian,
        choice: DebianKernel::default(),
        image: crate::plan::model::Artifact::Content {
            blake3: String::new(),
            size_bytes: 0,
        },
        initrd: None,
        modules: Vec::new(),
    }
}
