//! Lowering of `link` blocks, which override a network's settings between specific nodes.

use super::Lowerer;
use super::network::shape;
use crate::plan::model::{LinkOverride, LinkSpec};
use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;

impl Lowerer<'_> {
    /// Lowers a network's `link` blocks into one rule per direction.
    pub(super) fn links(
        &mut self,
        block: &ScenarioBlock,
        network: &str,
        base: &LinkSpec,
    ) -> Vec<LinkOverride> {
        let blocks: Vec<_> = block.blocks("link").cloned().collect();
        let mut out = Vec::new();
        for link in &blocks {
            let Some((from, to, both)) = self.ends(link, network) else {
                continue;
            };
            let rule = |from: &str, to: &str| LinkOverride {
                from: from.to_owned(),
                to: to.to_owned(),
                down: link.bool("down"),
                shape: shape(link, Some(base)),
            };
            out.push(rule(&from, &to));
            if both && from != to {
                out.push(rule(&to, &from));
            }
        }
        out
    }

    /// Returns the two endpoints of a link as node sets, and whether it is bidirectional.
    fn ends(&mut self, link: &ScenarioBlock, network: &str) -> Option<(String, String, bool)> {
        let directed = link.has("from") || link.has("to");
        let between = match link
            .field("between")
            .map(|f| (&f.value.value, f.value.span))
        {
            Some((FieldValue::Texts(words), span)) => Some((words.clone(), span)),
            Some(_) => return None,
            None => None,
        };
        match between {
            Some((_, span)) if directed => {
                let key = if link.has("from") { "from" } else { "to" };
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "a link can't have both endpoint arguments and `from` or `to`",
                    )
                    .label(link.span_of(key), "direction given here")
                    .label(span, "endpoints given here")
                    .help(
                        "write `link \"n1\" \"n2\"` for both directions, or `link \
                         from=\"n1\" to=\"n2\"` for one",
                    ),
                );
                None
            }
            Some((words, span)) => {
                let [a, b] = words.as_slice() else {
                    self.push(
                        Diag::error(
                            codes::BAD_VALUE,
                            format!(
                                "a link needs two endpoints, but this one has {}",
                                words.len()
                            ),
                        )
                        .label(span, "expected two endpoints")
                        .help(
                            "write `link \"n1\" \"n2\"`; for several links use a tag: `link \
                             \"tag:eu\" \"tag:us\"`",
                        ),
                    );
                    return None;
                };
                Some((self.end(a, network)?, self.end(b, network)?, true))
            }
            None if directed => {
                let all = |key: &str| {
                    if link.has(key) {
                        link.texts(key)
                    } else {
                        vec![Spanned::new("all".to_owned(), link.span)]
                    }
                };
                let (from, to) = (all("from"), all("to"));
                let from = self.end_of(&from, network)?;
                Some((from, self.end_of(&to, network)?, false))
            }
            None => {
                self.push(
                    Diag::error(codes::MISSING_KEY, "the link has no endpoints")
                        .label(link.span, "missing two nodes, `from` or `to`")
                        .help(
                            "write `link \"n1\" \"n2\" latency=\"10ms\"`, or `from` and `to` for \
                             one direction",
                        ),
                );
                None
            }
        }
    }

    fn end(&mut self, word: &Spanned<String>, network: &str) -> Option<String> {
        self.end_of(std::slice::from_ref(word), network)
    }

    fn end_of(&mut self, words: &[Spanned<String>], network: &str) -> Option<String> {
        let span = words.first()?.span;
        let set = self.fixed_set(words, span)?;
        self.check_connected(&set, network, span)?;
        Some(set)
    }

    /// Checks that at least one node of `set` is on the network, and reports an error otherwise.
    pub(super) fn check_connected(
        &mut self,
        set: &str,
        network: &str,
        span: crate::scenario::source::Span,
    ) -> Option<()> {
        let members = self.members(set);
        if members.is_empty()
            || members
                .iter()
                .any(|i| self.nodes[*i].networks.iter().any(|n| n == network))
        {
            return Some(());
        }
        let node = &self.nodes[members[0]];
        let diag = Diag::error(
            codes::NOT_CONNECTED,
            format!("node `{}` is not on the network `{network}`", node.name),
        )
        .label(span, "selected here")
        .label(node.span, "node defined here")
        .help(format!("add `network \"{network}\"` to the node"));
        self.push(diag);
        None
    }
}
