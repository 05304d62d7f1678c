//! Validation of placeholders such as `{ip:n2}` in commands, arguments, environment variables and
//! file contents. Texts are queued during lowering and checked once all nodes have addresses.

use std::ops::Range;

use super::{Lowerer, clip};
use crate::plan::model::NodeSpec;
use crate::plan::placeholder::{PlaceholderError, PlaceholderExpander, has_placeholder};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};

/// A text with placeholders that is waiting to be checked.
pub(super) struct PendingText {
    text: String,
    span: Span,
    /// The guest that the text belongs to, or `None` if it belongs to a node.
    guest: Option<String>,
    /// The indices of the nodes on which the text may be expanded.
    nodes: Range<usize>,
}

impl Lowerer<'_> {
    /// Queues the values of these list keys and map keys, to be checked once all nodes are known.
    pub(super) fn defer_texts(&mut self, block: &ScenarioBlock, texts: &[&str], maps: &[&str]) {
        for text in texts.iter().flat_map(|key| block.texts(key)) {
            self.defer_text(text);
        }
        for (key, text) in maps.iter().flat_map(|key| block.map(key)) {
            self.defer_text(Spanned::new(text, key.span));
        }
    }

    pub(super) fn defer_text(&mut self, text: Spanned<String>) {
        if has_placeholder(&text.value) {
            self.pending_texts.push(PendingText {
                text: text.value,
                span: text.span,
                guest: None,
                nodes: 0..usize::MAX,
            });
        }
    }

    /// Assigns the texts queued from index `since` on to a guest.
    pub(super) fn set_pending_guest(&mut self, since: usize, guest: &str) {
        for pending in &mut self.pending_texts[since..] {
            pending.guest = Some(guest.to_owned());
        }
    }

    /// Assigns the texts queued from index `since` on to a range of nodes.
    pub(super) fn set_pending_nodes(&mut self, since: usize, nodes: &Range<usize>) {
        for pending in &mut self.pending_texts[since..] {
            pending.nodes = nodes.clone();
        }
    }

    /// Reports placeholders that can't be expanded.
    pub(super) fn check_placeholders(&mut self, nodes: &[NodeSpec]) {
        let expander = PlaceholderExpander::new(nodes);
        for pending in std::mem::take(&mut self.pending_texts) {
            let guest = pending.guest.as_deref();
            let mut users = (0..nodes.len())
                .filter(|node| pending.nodes.contains(node) && expander.runs(*node, guest));
            // Expansion depends only on whether a node has an address, so two nodes cover all
            // cases.
            let first = users.next();
            let without = users.find(|node| nodes[*node].nics.is_empty());
            let mut samples = first.into_iter().chain(without);
            let problem =
                samples.find_map(|node| expander.expand(&pending.text, node, guest).err());
            if let Some(problem) = problem {
                self.report_placeholder_error(&problem, pending.span, nodes);
            }
        }
    }

    fn report_placeholder_error(
        &mut self,
        problem: &PlaceholderError,
        span: Span,
        nodes: &[NodeSpec],
    ) {
        if let PlaceholderError::NoNode(name) = problem {
            let known: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            return self.report_undefined("node", name, span, &known, None);
        }
        let title = format!("can't expand a placeholder: {}", clip(&problem.to_string()));
        let help = match problem {
            PlaceholderError::NoAddress(_) => {
                "add a `network` to the node, or write `{{ip}}` for the literal text `{ip}`"
            }
            _ => "write e.g. `{peers '{node}=http://{ip}:2380' ','}`",
        };
        let diag = Diag::error(codes::BAD_VALUE, title).label(span, "in this text");
        self.push(diag.help(help));
    }
}
