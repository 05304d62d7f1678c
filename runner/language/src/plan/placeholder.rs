//! Expansion of placeholders such as `{node}`, `{ip}` and `{peers '{ip}:2380' ','}` in commands,
//! arguments, environment variables and file contents.
//!
//! A plan stores these texts unexpanded, so that replicas stay identical in it. They are expanded
//! when a node's configuration is built.

use std::collections::BTreeMap;
use std::fmt;

use super::model::NodeSpec;

/// Expands placeholders using the names and addresses of a plan's nodes.
#[derive(Debug)]
pub struct PlaceholderExpander<'a> {
    nodes: &'a [NodeSpec],
    by_name: BTreeMap<&'a str, usize>,
}

/// The reason why a placeholder can't be expanded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlaceholderError {
    /// No node has this name.
    NoNode(String),
    /// The node with this name is not on any network.
    NoAddress(String),
    /// A `{peers}` or `{others}` list has an unclosed quote or extra arguments.
    Open,
    /// A list appears inside the template of another list.
    Nested,
}

impl fmt::Display for PlaceholderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNode(name) => write!(f, "unknown node `{}`", name.escape_debug()),
            Self::NoAddress(name) => write!(f, "node `{name}` is not on any network"),
            Self::Open => f.write_str("a `peers` or `others` list is not closed"),
            Self::Nested => f.write_str("`peers` and `others` lists can't be nested"),
        }
    }
}

/// A parsed placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placeholder<'t> {
    Node,
    Ip,
    IpOf(&'t str),
    Index,
    /// The template `each`, expanded for every node that runs the guest and joined with `between`.
    /// `own` includes the current node.
    List {
        own: bool,
        each: &'t str,
        between: &'t str,
    },
}

impl<'a> PlaceholderExpander<'a> {
    /// Creates an expander for nodes whose addresses have been assigned.
    #[must_use]
    pub fn new(nodes: &'a [NodeSpec]) -> Self {
        let names = nodes.iter().enumerate();
        Self {
            nodes,
            by_name: names.map(|(at, node)| (node.name.as_str(), at)).collect(),
        }
    }

    /// Expands `text` for the node with index `node`. Lists and `{index}` range over the nodes that
    /// run `guest`, or over all nodes if it is `None`.
    ///
    /// # Errors
    /// A placeholder is malformed, or names a node or address that does not exist.
    pub fn expand(
        &self,
        text: &str,
        node: usize,
        guest: Option<&str>,
    ) -> Result<String, PlaceholderError> {
        self.expand_inner(text, node, guest, false)
    }

    fn expand_inner(
        &self,
        text: &str,
        node: usize,
        guest: Option<&str>,
        in_list: bool,
    ) -> Result<String, PlaceholderError> {
        let mut expanded = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('{') {
            let (before, from) = rest.split_at(at);
            expanded.push_str(before);
            // `${node}` is a shell variable.
            let found = match expanded.ends_with('$') {
                true => None,
                false => parse_placeholder(from)?,
            };
            if let Some((placeholder, length)) = found {
                let is_list = matches!(placeholder, Placeholder::List { .. });
                if in_list && is_list {
                    return Err(PlaceholderError::Nested);
                }
                expanded.push_str(&self.value(placeholder, node, guest)?);
                rest = &from[length..];
            } else if let Some(length) = escaped_len(from) {
                expanded.push_str(&from[1..length - 1]);
                rest = &from[length..];
            } else {
                expanded.push('{');
                rest = &from[1..];
            }
        }
        expanded.push_str(rest);
        Ok(expanded)
    }

    fn value(
        &self,
        placeholder: Placeholder<'_>,
        node: usize,
        guest: Option<&str>,
    ) -> Result<String, PlaceholderError> {
        let mut peers = (0..self.nodes.len()).filter(|at| self.runs(*at, guest));
        match placeholder {
            Placeholder::Node => Ok(self.nodes[node].name.clone()),
            Placeholder::Ip => self.address(node),
            Placeholder::IpOf(name) => match self.by_name.get(name) {
                Some(node) => self.address(*node),
                None => Err(PlaceholderError::NoNode(name.to_owned())),
            },
            Placeholder::Index => {
                let before = peers.position(|at| at == node);
                Ok((before.unwrap_or(0) + 1).to_string())
            }
            Placeholder::List { own, each, between } => {
                let texts = peers
                    .filter(|at| own || *at != node)
                    .map(|at| self.expand_inner(each, at, guest, true))
                    .collect::<Result<Vec<_>, _>>()?;
                Ok(texts.join(between))
            }
        }
    }

    /// Whether the node runs `guest`. Always true for `None`.
    pub(super) fn runs(&self, node: usize, guest: Option<&str>) -> bool {
        let workloads = &self.nodes[node].workloads;
        guest.is_none_or(|guest| workloads.iter().any(|workload| workload.guest == guest))
    }

    fn address(&self, node: usize) -> Result<String, PlaceholderError> {
        let node = &self.nodes[node];
        let nic = node.nics.first();
        nic.map(|nic| nic.address.clone())
            .ok_or_else(|| PlaceholderError::NoAddress(node.name.clone()))
    }
}

/// Whether `text` contains a placeholder, including an escaped or malformed one.
#[must_use]
pub fn has_placeholder(text: &str) -> bool {
    let mut braces = text.match_indices('{').map(|(at, _)| &text[at..]);
    braces.any(|from| !matches!(parse_placeholder(from), Ok(None)) || escaped_len(from).is_some())
}

/// Parses the placeholder at the start of `text` and returns it with its length. Returns `None` if
/// the brace starts something else.
fn parse_placeholder(text: &str) -> Result<Option<(Placeholder<'_>, usize)>, PlaceholderError> {
    let Some(inner) = text.strip_prefix('{') else {
        return Ok(None);
    };
    let end = inner
        .find(|c: char| !c.is_ascii_lowercase())
        .unwrap_or(inner.len());
    let (word, tail) = inner.split_at(end);
    let closed = |placeholder| {
        let length = text.len() - tail.len() + 1;
        tail.starts_with('}').then_some((placeholder, length))
    };
    match word {
        "node" => Ok(closed(Placeholder::Node)),
        "index" => Ok(closed(Placeholder::Index)),
        "ip" => Ok(closed(Placeholder::Ip).or_else(|| {
            let of = tail.strip_prefix(':')?;
            let (name, tail) = of.split_at(of.find(|c| !in_name(c))?);
            let good = !name.is_empty() && tail.starts_with('}');
            good.then(|| (Placeholder::IpOf(name), text.len() - tail.len() + 1))
        })),
        "peers" | "others" => parse_list(text, tail, word == "peers"),
        _ => Ok(None),
    }
}

fn in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-'
}

/// Parses the arguments of a list. `tail` is the part of `text` after `{peers` or `{others`.
fn parse_list<'t>(
    text: &'t str,
    tail: &'t str,
    own: bool,
) -> Result<Option<(Placeholder<'t>, usize)>, PlaceholderError> {
    let mut texts = ["{ip}", ","];
    let mut rest = tail;
    for slot in &mut texts {
        let inner = rest.trim_start_matches(' ');
        let Some(quote) = inner.chars().next().filter(|c| "'\"".contains(*c)) else {
            break;
        };
        let (written, tail) = inner[1..].split_once(quote).ok_or(PlaceholderError::Open)?;
        (*slot, rest) = (written, tail);
    }
    let [each, between] = texts;
    let placeholder = Placeholder::List { own, each, between };
    match rest.strip_prefix('}') {
        Some(tail) => Ok(Some((placeholder, text.len() - tail.len()))),
        // Text such as `{peers: 3}` is not a placeholder.
        None if rest.len() == tail.len() => Ok(None),
        None => Err(PlaceholderError::Open),
    }
}

/// If `text` starts with an escaped placeholder such as `{{node}}`, returns its length.
fn escaped_len(text: &str) -> Option<usize> {
    let inner = text.strip_prefix('{')?;
    let (_, length) = parse_placeholder(inner).ok()??;
    inner[length..].starts_with('}').then_some(length + 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sample_plan;

    /// Expands `text` on n2, one of three nodes that run `db`. The cluster also has a client and a
    /// node without a network.
    fn expanded(text: &str) -> Result<String, PlaceholderError> {
        let scenario = r#"scenario "cast" schema=1 {
            guest "db" binary="db"
            guest "client" binary="client"
            network "lan"
            node "alone"
            node "client" { guest "client"; network "lan" }
            node "n" replicas=3 { guest "db"; network "lan" }
        }"#;
        let nodes = &sample_plan(scenario).nodes;
        let n2 = nodes.iter().position(|node| node.name == "n2").unwrap();
        PlaceholderExpander::new(nodes).expand(text, n2, Some("db"))
    }

    #[test]
    fn names_and_addresses_are_filled_in() {
        let of = |text: &str| expanded(text).unwrap();
        assert_eq!(of("{node}@{ip}:{index}"), "n2@10.1.0.3:2");
        assert_eq!(of("http://{ip:client}/"), "http://10.1.0.1/");
        assert_eq!(of("{peers}"), "10.1.0.2,10.1.0.3,10.1.0.4");
        assert_eq!(of("{others '{node}'}"), "n1,n3");
        assert_eq!(
            of(r#"{peers "{node}=http://{ip}:2380" " "}"#),
            "n1=http://10.1.0.2:2380 n2=http://10.1.0.3:2380 n3=http://10.1.0.4:2380"
        );
        assert_eq!(
            of("{peers 'server.{index}' '\n'}"),
            "server.1\nserver.2\nserver.3"
        );
    }

    #[test]
    fn other_braces_are_left_alone() {
        for text in [
            "{}",
            "{",
            "{node",
            "{ node }",
            "{\"node\": 1}",
            "{peers: 3}",
            "{ip: 1}",
            "${node}",
            "awk '{print $1}'",
            "{{ .Node }}",
            "{nodes}",
            "é{é}",
        ] {
            assert_eq!(expanded(text).as_deref(), Ok(text));
            assert!(text == "${node}" || !has_placeholder(text), "{text}");
        }
        assert_eq!(expanded("{{node}} {{ip}}").unwrap(), "{node} {ip}");
    }

    #[test]
    fn invalid_placeholders_are_errors() {
        assert_eq!(
            expanded("{ip:n9}"),
            Err(PlaceholderError::NoNode("n9".into()))
        );
        assert_eq!(
            expanded("{ip:alone}"),
            Err(PlaceholderError::NoAddress("alone".into()))
        );
        assert_eq!(expanded("{peers '{ip}"), Err(PlaceholderError::Open));
        assert_eq!(
            expanded("{peers '{ip}' ',' 'x'}"),
            Err(PlaceholderError::Open)
        );
        assert_eq!(
            expanded("{peers '{others}'}"),
            Err(PlaceholderError::Nested)
        );
    }
}
