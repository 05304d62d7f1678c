//! Planted bugs. All are disabled unless the environment variable `RAFT_BUG` names one.

use std::str::FromStr;

/// A planted bug. Each is a line or two of code and violates a property that the tests name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bug {
    /// A leader commits entries of earlier terms by counting replicas, and appends no no-op at the
    /// start of its term (figure 8 of the Raft paper).
    Fig8Commit,
    /// A follower keeps its own entries when they conflict with the leader's.
    SkipTruncate,
    /// A follower accepts entries from a leader with a stale term.
    AcceptStaleTerm,
    /// A leader does not step down when it sees a higher term.
    LeaderNoStepdown,
    /// A node votes for several candidates in one term.
    DoubleVote,
    /// A leader commits with one replica fewer than a majority.
    PrematureCommit,
    /// Entries are acknowledged immediately but flushed to disk only periodically.
    AckBeforeFsync,
    /// Votes are not persisted, so a restart forgets them.
    VoteNotPersisted,
    /// A term learned from a message is not persisted, so a restart forgets it.
    TermNotPersisted,
    /// A snapshot omits the effect of the last entry that it claims to include.
    SnapshotLosesLast,
    /// Reads are served under a lease that is measured with the wall clock, which can jump.
    LeaseReadClockSkew,
    /// Recovery accepts a block of log records without verifying the checksum of its payload.
    TornTailAccepted,
}

impl Bug {
    /// All bugs, in the order in which the documentation lists them.
    pub const ALL: [Bug; 12] = [
        Bug::Fig8Commit,
        Bug::SkipTruncate,
        Bug::AcceptStaleTerm,
        Bug::LeaderNoStepdown,
        Bug::DoubleVote,
        Bug::PrematureCommit,
        Bug::AckBeforeFsync,
        Bug::VoteNotPersisted,
        Bug::TermNotPersisted,
        Bug::SnapshotLosesLast,
        Bug::LeaseReadClockSkew,
        Bug::TornTailAccepted,
    ];

    /// The value of `RAFT_BUG` that selects this bug.
    pub fn name(self) -> &'static str {
        match self {
            Bug::Fig8Commit => "fig8_commit",
            Bug::SkipTruncate => "skip_truncate",
            Bug::AcceptStaleTerm => "accept_stale_term",
            Bug::LeaderNoStepdown => "leader_no_stepdown",
            Bug::DoubleVote => "double_vote",
            Bug::PrematureCommit => "premature_commit",
            Bug::AckBeforeFsync => "ack_before_fsync",
            Bug::VoteNotPersisted => "vote_not_persisted",
            Bug::TermNotPersisted => "term_not_persisted",
            Bug::SnapshotLosesLast => "snapshot_loses_last",
            Bug::LeaseReadClockSkew => "lease_read_clock_skew",
            Bug::TornTailAccepted => "torn_tail_accepted",
        }
    }
}

/// The error for a `RAFT_BUG` value that names no bug.
#[derive(Debug, thiserror::Error)]
#[error("unknown bug `{0}`; expected one of: {names}", names = Bug::ALL.map(Bug::name).join(", "))]
pub struct UnknownBug(String);

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Bug, UnknownBug> {
        let found = Bug::ALL.into_iter().find(|bug| bug.name() == name);
        found.ok_or_else(|| UnknownBug(name.to_owned()))
    }
}

/// The enabled bug, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs(Option<Bug>);

impl Bugs {
    /// No bug: the correct implementation.
    pub const NONE: Bugs = Bugs(None);

    /// Enables one bug.
    pub fn with(bug: Bug) -> Bugs {
        Bugs(Some(bug))
    }

    /// Parses the value of `RAFT_BUG`. An empty or missing value enables no bug.
    ///
    /// # Errors
    /// If no bug has that name.
    pub fn parse(value: Option<&str>) -> Result<Bugs, UnknownBug> {
        match value.map(str::trim) {
            None | Some("") => Ok(Bugs::NONE),
            Some(name) => Ok(Bugs::with(name.parse()?)),
        }
    }

    /// Whether `bug` is enabled.
    pub fn has(self, bug: Bug) -> bool {
        self.0 == Some(bug)
    }

    /// The name of the enabled bug, or `none`.
    pub fn name(self) -> &'static str {
        self.0.map_or("none", Bug::name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_is_found_by_its_name_and_no_other() {
        for bug in Bug::ALL {
            let bugs = Bugs::parse(Some(bug.name())).unwrap();
            assert!(bugs.has(bug));
            assert_eq!(Bug::ALL.iter().filter(|other| bugs.has(**other)).count(), 1);
        }
    }

    #[test]
    fn no_name_is_no_bug_and_a_wrong_name_is_refused() {
        assert_eq!(Bugs::parse(None).unwrap(), Bugs::NONE);
        assert_eq!(Bugs::parse(Some(" ")).unwrap(), Bugs::NONE);
        let message = Bugs::parse(Some("fig9")).unwrap_err().to_string();
        assert!(
            message.contains("fig9") && message.contains("fig8_commit"),
            "{message}"
        );
    }
}
