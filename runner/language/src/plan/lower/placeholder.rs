//! Whether names and addresses in texts of guests stand for something.

use std::ops::Range;

use super::{Lowerer, clip};
use crate::plan::model::NodeSpec;
use crate::plan::placeholder::{PlaceholderError, PlaceholderExpander, has_placeholder};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};

/// A text with placeholders, and whom it is for.
pub(super) struct PendingText {
    text: String,
    span: Span,
    /// The guest that has it, if it is not for all of a node.
    guest: Option<String>,
    /// The nodes that may have it.
    nodes: Range<usize>,
}

impl Lowerer<'_> {
    /// Remembers the texts of these keys, so that they are checked when all nodes are known.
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

    /// What was noted from the number `since` on is a guest's.
    pub(super) fn set_pending_guest(&mut self, since: usize, guest: &str) {
        for pending in &mut self.pending_texts[since..] {
            pending.guest = Some(guest.to_owned());
        }
    }

    /// What was noted from the number `since` on is for these nodes.
    pub(super) fn set_pending_nodes(&mut self, since: usize, nodes: &Range<usize>) {
        for pending in &mut self.pending_texts[since..] {
            pending.nodes = nodes.clone();
        }
    }

    /// Complains about placeholders that stand for nothing.
    pub(super) fn check_placeholders(&mut self, nodes: &[NodeSpec]) {
        let expander = PlaceholderExpander::new(nodes);
        for pending in std::mem::take(&mut self.pending_texts) {
            let guest = pending.guest.as_deref();
            let mut having = (0..nodes.len())
                .filter(|node| pending.nodes.contains(node) && expander.runs(*node, guest));
            // Nodes differ only in whether they have an address.
            let first = having.next();
            let without = having.find(|node| nodes[*node].nics.is_empty());
            let mut wrong = first.into_iter().chain(without);
            let problem = wrong.find_map(|node| expander.expand(&pending.text, node, guest).err());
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
        let title = format!("a text can't be filled in: {}", clip(&problem.to_string()));
        let help = match problem {
            PlaceholderError::NoAddress(_) => {
                "give the node a `network`, or write `{{ip}}` for the text `{ip}`"
            }
            _ => "write e.g. `{peers '{node}=http://{ip}:2380' ','}`",
        };
        let diag = Diag::error(codes::BAD_VALUE, title).label(span, "in this text");
        self.push(diag.help(help));
    }
}
