//! The syntax tree of a filterset, and its evaluation against a scenario.

use super::matcher::{MatchOperator, NameMatcher};

/// The attributes of a scenario that a filterset can test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilterSubject {
    /// The scenario's name.
    pub scenario: String,
    /// The tags of the scenario and of its nodes.
    pub tags: Vec<String>,
    /// The names of its properties.
    pub properties: Vec<String>,
    /// The kinds of its faults, such as `partition`.
    pub faults: Vec<String>,
    /// The names of its nodes.
    pub nodes: Vec<String>,
}

/// The attribute of a scenario that a predicate tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterPredicate {
    /// `scenario(…)`: the scenario's name.
    Scenario,
    /// `tag(…)`: one of its tags.
    Tag,
    /// `property(…)`: the name of one of its properties.
    Property,
    /// `fault(…)`: the kind of one of its faults.
    Fault,
    /// `node(…)`: the name of one of its nodes.
    Node,
}

impl FilterPredicate {
    /// All predicates.
    pub const ALL: [Self; 5] = [
        Self::Scenario,
        Self::Tag,
        Self::Property,
        Self::Fault,
        Self::Node,
    ];

    /// The predicate's keyword in a filterset.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Scenario => "scenario",
            Self::Tag => "tag",
            Self::Property => "property",
            Self::Fault => "fault",
            Self::Node => "node",
        }
    }

    /// The operator for an argument without a prefix. Scenario and property names are phrases, so
    /// they match by substring. Tags and fault kinds are single words and match exactly. Node names
    /// are often numbered, so they match by glob.
    pub(super) const fn default_operator(self) -> MatchOperator {
        match self {
            Self::Scenario | Self::Property => MatchOperator::Contains,
            Self::Tag | Self::Fault => MatchOperator::Equals,
            Self::Node => MatchOperator::Glob,
        }
    }

    fn values(self, subject: &FilterSubject) -> &[String] {
        match self {
            Self::Scenario => std::slice::from_ref(&subject.scenario),
            Self::Tag => &subject.tags,
            Self::Property => &subject.properties,
            Self::Fault => &subject.faults,
            Self::Node => &subject.nodes,
        }
    }
}

/// A node of the syntax tree. Chains of one operator are flat, so only parentheses and `not` nest,
/// and the parser limits their depth.
#[derive(Debug, Clone)]
pub(super) enum FilterExpr {
    All,
    None,
    Any(Vec<Self>),
    Every(Vec<Self>),
    Not(Box<Self>),
    Test(FilterPredicate, NameMatcher),
}

impl FilterExpr {
    fn matches(&self, subject: &FilterSubject) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::Any(parts) => parts.iter().any(|part| part.matches(subject)),
            Self::Every(parts) => parts.iter().all(|part| part.matches(subject)),
            Self::Not(inner) => !inner.matches(subject),
            Self::Test(predicate, matcher) => predicate
                .values(subject)
                .iter()
                .any(|value| matcher.matches(value)),
        }
    }
}

/// A parsed filterset.
#[derive(Debug, Clone)]
pub struct Filterset {
    pub(super) root: FilterExpr,
}

impl Filterset {
    /// Whether the filterset selects this scenario.
    pub fn matches(&self, subject: &FilterSubject) -> bool {
        self.root.matches(subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raft() -> FilterSubject {
        let list = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect();
        FilterSubject {
            scenario: "raft-partition".to_owned(),
            tags: list(&["slow", "network"]),
            properties: list(&["election safety", "kv is linearizable"]),
            faults: list(&["partition", "kill"]),
            nodes: list(&["n1", "n2", "client"]),
        }
    }

    fn selects(filter: &str) -> bool {
        Filterset::parse(filter).expect(filter).matches(&raft())
    }

    #[test]
    fn each_predicate_has_the_default_operator_that_suits_it() {
        assert!(selects("scenario(raft)"));
        assert!(selects("property(safety)"));
        assert!(selects("tag(slow)") && !selects("tag(slo)"));
        assert!(selects("fault(kill)") && !selects("fault(kil)"));
        assert!(selects("node(n*)") && !selects("node(lient)"));
    }

    #[test]
    fn operators_override_the_default() {
        assert!(!selects("scenario(=raft)") && selects("scenario(=raft-partition)"));
        assert!(selects("tag(~slo)") && selects("tag(#{fast,slow})"));
        assert!(selects("scenario(/^raft-.*n$/)") && !selects("scenario(/^partition/)"));
        assert!(selects("node(#n[1-3])") && !selects("node(#n[!12])"));
    }

    #[test]
    fn keywords_and_symbols_are_equivalent() {
        for or in ["or", "|", "+"] {
            assert!(selects(&format!("tag(fast) {or} tag(slow)")), "{or}");
        }
        for and in ["and", "&"] {
            assert!(!selects(&format!("tag(fast) {and} tag(slow)")), "{and}");
        }
        assert!(selects("not tag(fast)") && selects("!tag(fast)") && selects("! ! tag(slow)"));
        assert!(selects("all() - tag(fast)") && !selects("all() - tag(slow)"));
        assert!(!selects("none()"));
    }

    #[test]
    fn and_binds_tighter_than_or_and_not_tighter_than_both() {
        assert!(selects("all() or none() and none()"));
        assert!(!selects("(all() or none()) and none()"));
        assert!(selects("not none() and all()"));
        assert!(!selects("not (none() or all())"));
    }

    #[test]
    fn a_parenthesis_can_be_escaped() {
        let subject = FilterSubject {
            scenario: "a(b)c".to_owned(),
            ..FilterSubject::default()
        };
        let filter = Filterset::parse(r"scenario(=a\(b\)c)").expect("the parentheses are escaped");
        assert!(filter.matches(&subject));
    }
}
