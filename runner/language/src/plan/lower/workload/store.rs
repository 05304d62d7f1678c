//! Lowering of the workloads `key-value` and `commands`, whose driver runs beside the store that it tests.

use serde_json::{Value, json};

use super::placement::{adapter_guest, set, set_text};
use crate::plan::ModelRule;
use crate::plan::disk::ROOT;
use crate::plan::lower::Lowerer;
use crate::plan::model::{DiskSource, DiskSpec, NodeSpec};
use crate::plan::property::{PropertyCheck, PropertySpec};
use crate::plan::workload::DRIVER_DISK;
use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;

const KEY_VALUE: &str = "key-value";
const COMMANDS: &str = "commands";
/// The keys that no other workload has.
pub(super) const OWN_KEYS: [&str; 9] = [
    "command",
    "operations",
    "setup",
    "run",
    "check",
    "directory",
    "image",
    "chroot",
    "root",
];
const CLIENT_KEYS: [&str; 15] = [
    "maintenance",
    "actions",
    "port",
    "options",
    "isolation",
    "level",
    "allow",
    "keys",
    "value-size",
    "transaction-size",
    "rate",
    "reads",
    "request",
    "embedded",
    "optional",
];
/// It covers the start of an interpreter and a store's recovery.
const TIMEOUT_NS: u64 = 30_000_000_000;
/// It limits what the command `run` can print.
const DRIVER_DISK_BYTES: u64 = 16 << 20;

fn generator(workload: &ScenarioBlock) -> &str {
    let name = workload.name.as_ref().map_or("", |name| &name.value);
    workload.text("generator").unwrap_or(name)
}

pub(super) fn drives_store(workload: &ScenarioBlock) -> bool {
    [KEY_VALUE, COMMANDS].contains(&generator(workload))
}

/// Whether the scenario has a workload that runs on a node of its own.
pub(in crate::plan::lower) fn has_client_workload(body: &ScenarioBlock) -> bool {
    body.blocks("workload")
        .any(|workload| !drives_store(workload))
}

fn writable_mounts(node: &NodeSpec) -> impl Iterator<Item = &str> {
    let writable = node.disks.iter().filter(|disk| !disk.read_only);
    writable.flat_map(|disk| disk.mount.as_deref())
}

/// Each write to it is durable at once.
fn driver_disk() -> DiskSpec {
    DiskSpec {
        source: DiskSource::Blank,
        writeback: false,
        latency_ns: 1_000,
        mount: None,
        ..DiskSpec::ext4(DRIVER_DISK, DRIVER_DISK_BYTES, ROOT)
    }
}

impl Lowerer<'_> {
    /// Adds the drivers to their nodes, and returns their properties.
    pub(in crate::plan::lower) fn place_stores(
        &mut self,
        body: &ScenarioBlock,
        nodes: &mut [NodeSpec],
    ) -> Vec<(PropertySpec, Span)> {
        let workloads = body
            .blocks("workload")
            .filter(|workload| drives_store(workload));
        let is_alone = body.blocks("workload").count() == 1;
        let place = |workload: &std::sync::Arc<ScenarioBlock>| {
            Some((self.place_store(workload, nodes, is_alone)?, workload.span))
        };
        workloads.filter_map(place).collect()
    }

    fn place_store(
        &mut self,
        block: &ScenarioBlock,
        nodes: &mut [NodeSpec],
        is_alone: bool,
    ) -> Option<PropertySpec> {
        let name = block.name.as_ref()?.value.clone();
        let kind = generator(block);
        // The workload's name may stand for its generator.
        self.check_value(
            block.section.key("generator", false)?,
            kind,
            block.span_of("generator"),
        );
        let is_finite = kind == COMMANDS || block.has("operations");
        if !self.check_store_keys(block, kind) {
            return None;
        }
        let on = self.nodes_of(block, "on")?;
        let &[index] = self.members(&on) else {
            let help = "name it with `on`, or write one workload for each node";
            return self.refuse_store(
                block.span_of("on"),
                "this workload needs exactly one node",
                help,
            );
        };
        if is_finite && !is_alone {
            let title = "a workload that ends the run must be the only one";
            return self.refuse_store(block.span, title, "move the others into variants");
        }
        let directory = self.store_directory(block, &nodes[index])?;
        let guest_name = format!("store-{name}");
        let (mut guest, mut adapter) = adapter_guest(block, &guest_name);
        adapter.extend(block.texts("command").into_iter().map(|word| word.value));
        let timeout_ns = if block.has("timeout") {
            block.amount("timeout")
        } else {
            None
        };
        let mut settings = json!({
            "name": name,
            "directory": directory,
            "timeout_ns": timeout_ns.unwrap_or(TIMEOUT_NS),
            "adapter": adapter,
            "operations": block.unsigned("operations"),
            "concurrency": block.unsigned("concurrency"),
            "disk": is_finite.then_some(DRIVER_DISK),
        });
        for key in ["setup", "run", "check", "chroot"] {
            settings[key] = block.text(key).map_or(Value::Null, Value::from);
        }
        let others = Vec::from_iter(writable_mounts(&nodes[index]).filter(|mount| {
            *mount != ROOT && !std::path::Path::new(&directory).starts_with(mount)
        }));
        if self.has(ModelRule::StoreDirectories) && !others.is_empty() {
            settings["other_directories"] = json!(others);
        }
        for word in ["chaosrun-guest", "store", &settings.to_string()] {
            set_text(&mut guest, "command", word);
        }
        set(&mut guest, "placeholders", FieldValue::Bool(false));
        self.define_guest(guest);
        self.add_process(nodes, index, &guest_name, block.span);
        nodes[index].disks.extend(is_finite.then(driver_disk));
        Some(PropertySpec {
            name: format!("recovers: {name}"),
            check: PropertyCheck::Store {
                workload: name,
                node: nodes[index].name.clone(),
                is_finite,
            },
        })
    }

    fn refuse_store<T>(&mut self, span: Span, title: &str, help: &str) -> Option<T> {
        self.push(
            Diag::error(codes::CONFLICTING_KEYS, title.to_owned())
                .label(span, "here")
                .help(help.to_owned()),
        );
        None
    }

    /// Returns whether the workload can be lowered.
    fn check_store_keys(&mut self, block: &ScenarioBlock, kind: &str) -> bool {
        let foreign: &[&str] = match kind {
            KEY_VALUE => &["setup", "run", "check"],
            _ => &["client", "command", "operations", "concurrency"],
        };
        self.reject_keys(
            block,
            &[foreign, &CLIENT_KEYS].concat(),
            &format!("does not apply to `{kind}`"),
        );
        if block.has("client") {
            self.reject_keys(
                block,
                &["command", "chroot"],
                "can't be combined with `client`",
            );
        }
        if block
            .text("chroot")
            .is_some_and(|path| !path.starts_with('/'))
        {
            self.reject_keys(block, &["chroot"], "must be an absolute path");
        }
        let has_adapter =
            block.text("client").is_some_and(|path| path.contains('/')) || block.has("command");
        let (needed, help) = match kind {
            KEY_VALUE if !has_adapter => ("an adapter", "e.g. `client=\"./adapter.py\"`"),
            COMMANDS if !block.has("run") || !block.has("check") => (
                "`run` and `check`",
                "e.g. `run=\"/bin/save\" check=\"/bin/verify\"`",
            ),
            _ => return true,
        };
        let diag = Diag::error(
            codes::MISSING_KEY,
            format!("the workload `{kind}` needs {needed}"),
        );
        self.push(diag.label(block.span, "incomplete").help(help));
        false
    }

    /// A store outside the mounted disks would lose everything at each restart.
    fn store_directory(&mut self, block: &ScenarioBlock, node: &NodeSpec) -> Option<String> {
        let mut mounts = writable_mounts(node);
        let directory = match block.text("directory") {
            Some(path) => mounts
                .any(|mount| std::path::Path::new(path).starts_with(mount))
                .then_some(path),
            None => mounts.find(|mount| *mount != ROOT),
        };
        directory.map(str::to_owned).or_else(|| {
            let help =
                "add `disk \"data\" size=\"1GiB\" filesystem=\"ext4\" mount=\"/data\"` to the node";
            self.refuse_store(
                block.span_of("directory"),
                "the store's directory is not on a mounted disk",
                help,
            )
        })
    }
}
