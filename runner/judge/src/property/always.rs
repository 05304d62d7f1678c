//! `always`: an SDK assertion holds whenever it is reached, or every line of a console shows a
//! pattern.
//!
//! An assertion that is never reached was never shown to hold. It has to be reached in one of all
//! runs, as an `always` of the SDK has to, unless the guest's source says that it need not be.

use std::collections::BTreeMap;

use super::checker::{Checker, End, Line};
use super::judgement::Judgement;
use super::observation::{AssertionKind, Observation};
use super::subject::{Sight, Watched, at_least};
use crate::outcome::time::counted;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::Always;

/// The checker.
#[derive(Debug, Clone)]
pub struct Always {
    name: String,
    watched: Watched,
    held: u64,
    violated: u64,
    first_violation: Option<Sight>,
    /// By node, the long line that may have more pieces: its number, and a piece of it unless one has shown
    /// the pattern.
    long_lines: BTreeMap<String, (u64, Option<Sight>)>,
}

impl Always {
    /// Judges a subject.
    #[must_use]
    pub fn new(name: &str, watched: Watched) -> Self {
        Self {
            name: name.to_owned(),
            watched,
            held: 0,
            violated: 0,
            first_violation: None,
            long_lines: BTreeMap::new(),
        }
    }

    fn count(&mut self, holds: bool, sight: impl FnOnce() -> Sight) {
        if holds {
            self.held += 1;
        } else {
            self.violated += 1;
            self.first_violation.get_or_insert_with(sight);
        }
    }

    /// Counts a complete line, given as the evidence against it if it lacks the pattern.
    fn count_line(&mut self, lacking: Option<Sight>) {
        self.held += u64::from(lacking.is_none());
        if let Some(sight) = lacking {
            self.count(false, || sight);
        }
    }

    /// Nothing was evaluated.
    fn unseen(&self, end: &End) -> Judgement {
        let Watched::Assertion(assertion) = &self.watched else {
            return Judgement::inconclusive(&self.name, KIND, "the consoles showed no line");
        };
        match (assertion.kind(), end.cut_short()) {
            (Some(AssertionKind::AlwaysOrUnreachable | AssertionKind::Unreachable), _) => {
                Judgement::pass(&self.name, KIND, "it was never reached, which is allowed")
            }
            (_, Some(why)) => {
                let reason = format!("{}; {why}", assertion.absence());
                unreached(Judgement::inconclusive(&self.name, KIND, reason))
            }
            (_, None) => unreached(Judgement::fail(
                &self.name,
                KIND,
                FindingKind::Unreached,
                assertion.absence(),
            ))
            .at(end.time_ns),
        }
    }
}

/// Marks what another run may settle.
pub(super) fn unreached(mut judgement: Judgement) -> Judgement {
    judgement.unreached = true;
    judgement
}

impl Checker for Always {
    fn observe(&mut self, seen: &Observation<'_>) {
        if let Watched::Assertion(assertion) = &mut self.watched
            && let Some(hit) = assertion.observe(seen)
        {
            self.count(hit.condition, || Sight::of_hit(seen, hit));
        }
    }

    fn line(&mut self, line: &Line<'_>) {
        let Watched::Console { matcher, nodes } = &self.watched else {
            return;
        };
        if !nodes.contains(line.node) {
            return;
        }
        if !line.ended {
            // A long line also comes as a whole, just before its last piece.
            if line.continued && line.rests && matcher.is_in(line) {
                self.long_lines
                    .insert(line.node.to_owned(), (line.number, None));
            }
            return;
        }
        let mut shown = matcher.is_in(line);
        // A long line comes in pieces, and one that shows the pattern is enough.
        match self.long_lines.remove(line.node) {
            Some((number, lacking)) if number == line.number => shown |= lacking.is_none(),
            Some((_, lacking)) => self.count_line(lacking),
            None => {}
        }
        let lacking = (!shown).then(|| Sight::of_line(line));
        let may_continue = line.continued || line.text.len() >= super::lines::MAX_LINE_BYTES - 4;
        if may_continue {
            self.long_lines
                .insert(line.node.to_owned(), (line.number, lacking));
        } else {
            self.count_line(lacking);
        }
    }

    fn has_failed(&self) -> bool {
        self.first_violation.is_some()
    }

    fn finish(&mut self, end: &End) -> Vec<Judgement> {
        for (_, lacking) in std::mem::take(&mut self.long_lines).into_values() {
            self.count_line(lacking);
        }
        let mut judgement = match &self.first_violation {
            Some(sight) => {
                let reason = match &self.watched {
                    Watched::Assertion(_) => {
                        format!(
                            "false {}, first on {}",
                            at_least(self.violated),
                            sight.seen.place()
                        )
                    }
                    Watched::Console { matcher, .. } => format!(
                        "{} did not show {matcher}, first on {}",
                        counted(self.violated, "line", "lines"),
                        sight.seen.place()
                    ),
                };
                let failed = Judgement::fail(&self.name, KIND, FindingKind::Invariant, reason);
                sight.show(failed)
            }
            None if self.held == 0 => self.unseen(end),
            None => Judgement::pass(&self.name, KIND, "it always held"),
        }
        .counted(self.held, self.violated)
        .checked(self.watched.amount(self.held + self.violated));
        if let Watched::Assertion(assertion) = &self.watched {
            judgement.guest_location = assertion.location();
        }
        vec![judgement]
    }
}
