//! The network, node and adapter guests that workloads add to a scenario. They are built as the blocks
//! that a user would write, so that they get the same defaults and checks.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::plan::lower::Lowerer;
use crate::plan::model::{GuestSource, NodeSpec, ProcessSpec, ReadinessProbe};
use crate::plan::workload::{SYSTEM_NODES, WORKLOAD_NODE};
use crate::scenario::block::{BlockField, FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};
use crate::scenario::vocab::{self, SectionDef};

const DEFAULT_NETWORK: &str = "lan";
/// Enough for many adapter processes. Pages that stay unused cost the host nothing.
const MEMORY_BYTES: u64 = 1 << 30;

pub(super) fn named(section: &'static SectionDef, name: &str, span: Span) -> ScenarioBlock {
    ScenarioBlock {
        name: Some(Spanned::new(name.to_owned(), span)),
        ..ScenarioBlock::empty(section, span)
    }
}

pub(super) fn set(block: &mut ScenarioBlock, key: &str, value: FieldValue) {
    let key = block
        .section
        .key(key, false)
        .expect("the vocabulary has the key");
    block.fields.push(BlockField {
        key,
        key_span: block.span,
        value: Spanned::new(value, block.span),
    });
}

pub(in crate::plan::lower) fn set_text(block: &mut ScenarioBlock, key: &str, text: &str) {
    set(block, key, FieldValue::Text(text.to_owned()));
}

pub(in crate::plan::lower) fn set_block(
    block: &mut ScenarioBlock,
    key: &str,
    inner: ScenarioBlock,
) {
    set(block, key, FieldValue::Block(Arc::new(inner)));
}

/// A guest with the files that a workload names, and the command that starts its `client`, if it has one.
pub(super) fn adapter_guest(workload: &ScenarioBlock, name: &str) -> (ScenarioBlock, Vec<String>) {
    let client = workload.spanned_text("client");
    let mut guest = named(
        &vocab::GUEST,
        name,
        client.as_ref().map_or(workload.span, |client| client.span),
    );
    let shared = ["packages", "image", "root", "file", "env"].into_iter();
    guest
        .fields
        .extend(shared.flat_map(|key| workload.all(key)).cloned());
    let is_python = client
        .as_ref()
        .is_some_and(|client| client.value.ends_with(".py"));
    if !workload.has("image") {
        set_text(
            &mut guest,
            "packages",
            if is_python { "python3" } else { "busybox" },
        );
    }
    let Some(client) = client else {
        return (guest, Vec::new());
    };
    let mut program = client.value.to_owned();
    if !program.starts_with('/') {
        program = format!(
            "/{name}/{}",
            client.value.rsplit('/').next().unwrap_or_default()
        );
        let mut file = ScenarioBlock::empty(&vocab::FILE, client.span);
        for (key, text) in [
            ("path", &*program),
            ("from", client.value),
            ("mode", "0755"),
        ] {
            set_text(&mut file, key, text);
        }
        set_block(&mut guest, "file", file);
    }
    let interpreter = is_python.then(|| "python3".to_owned());
    (guest, interpreter.into_iter().chain([program]).collect())
}

/// Connects all nodes if a scenario has a workload and defines no network.
pub(in crate::plan::lower) fn add_default_network(body: &mut Cow<'_, ScenarioBlock>) {
    if !super::has_client_workload(body) || body.has("network") {
        return;
    }
    let span = body.span_of("workload");
    let body = body.to_mut();
    for field in body
        .fields
        .iter_mut()
        .filter(|field| field.key.name == "node")
    {
        if let FieldValue::Block(node) = &mut field.value.value
            && !node.has("network")
        {
            set_block(
                Arc::make_mut(node),
                "network",
                named(&vocab::NIC, DEFAULT_NETWORK, span),
            );
        }
    }
    set_block(
        body,
        "network",
        named(&vocab::NETWORK, DEFAULT_NETWORK, span),
    );
}

impl Lowerer<'_> {
    /// Chooses the network over which a workload reaches its servers. Joining any topology but a mesh
    /// would change it, or leave servers out of reach.
    pub(super) fn shared_network(
        &mut self,
        body: &ScenarioBlock,
        servers: &[usize],
        span: Span,
    ) -> Option<String> {
        let meshes = body
            .blocks("network")
            .filter(|network| network.text("topology") == Some("mesh"));
        let found = meshes
            .filter_map(|network| Some(network.name.as_ref()?.value.clone()))
            .filter(|name| {
                servers
                    .iter()
                    .all(|at| self.nodes[*at].networks.contains(name))
            })
            .min();
        if found.is_none() {
            let diag = Diag::error(
                codes::MISSING_KEY,
                "the workload can't reach all of its servers",
            )
            .label(span, "these nodes share no mesh network");
            self.push(diag.help("connect them to one `network` that has the default topology"));
        }
        found
    }

    /// Appends the node that runs the workloads, and returns its index.
    pub(super) fn add_workload_node(
        &mut self,
        body: &ScenarioBlock,
        networks: &BTreeSet<&str>,
        nodes: &mut Vec<NodeSpec>,
    ) -> Option<usize> {
        let (span, index) = (body.span_of("workload"), nodes.len());
        if let Some(other) = self.node_index.get(WORKLOAD_NODE) {
            let title = format!(
                "the node name `{WORKLOAD_NODE}` is reserved in a scenario with a workload"
            );
            let diag = Diag::error(codes::DUPLICATE_NAME, title)
                .label(self.nodes[*other].span, "reserved name");
            self.push(diag.help("rename the node"));
            return None;
        }
        let mut block = named(&vocab::NODE, WORKLOAD_NODE, span);
        set(&mut block, "memory", FieldValue::Amount(MEMORY_BYTES));
        for network in networks {
            set_block(&mut block, "network", named(&vocab::NIC, network, span));
        }
        let mut node = self.node(&block, body, Some(&nodes.first()?.kernel));
        WORKLOAD_NODE.clone_into(&mut node.name);
        self.register_node(&node, span);
        nodes.push(node);
        self.sets.insert(SYSTEM_NODES.into(), (0..index).collect());
        self.sets.insert("all".into(), (0..=index).collect());
        Some(index)
    }

    /// Defines the guest `name`, which serves a workload's adapter on `port`.
    pub(super) fn add_adapter_guest(
        &mut self,
        workload: &ScenarioBlock,
        name: &str,
        port: u16,
    ) -> Option<()> {
        let (mut guest, adapter) = adapter_guest(workload, name);
        let relay = ["chaosrun-guest", "adapter", &port.to_string()].map(str::to_owned);
        for word in relay.iter().chain(&adapter) {
            set_text(&mut guest, "command", word);
        }
        self.define_guest(guest);
        self.guests.get_mut(name)?.0.ready = Some(ReadinessProbe::Port(port));
        Some(())
    }

    pub(super) fn define_guest(&mut self, guest: ScenarioBlock) {
        let mut root = ScenarioBlock::empty(&vocab::ROOT, guest.span);
        set_block(&mut root, "guest", guest);
        self.guests(&root);
    }

    /// Makes the node with this index run one more guest.
    pub(super) fn add_process(
        &mut self,
        nodes: &mut [NodeSpec],
        index: usize,
        guest: &str,
        span: Span,
    ) {
        let has_other_root = self.nodes[index].guests.iter().any(|other| {
            let program = &self.guests[other].0.program;
            program.is_root_filesystem() && !matches!(program, GuestSource::Packages { .. })
        });
        if has_other_root {
            let title = "an embedded adapter can't share a node with an image, directory or initrd";
            let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                .label(span, "runs from Debian packages");
            self.push(diag.help(
                "remove that guest, and add what the adapter needs with `packages` and `file`",
            ));
        }
        let env = self.guests.get(guest).map(|(guest, _)| guest.env.clone());
        nodes[index].workloads.push(ProcessSpec {
            guest: guest.to_owned(),
            args: Vec::new(),
            env: env.unwrap_or_default(),
        });
        self.nodes[index].guests.push(guest.to_owned());
    }
}
