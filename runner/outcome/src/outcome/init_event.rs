//! The guest events that chaosrun generates itself, from the reports of init.

/// An event that no program sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitEvent {
    /// No program runs, and none will be restarted.
    AllEnded,
    /// A message of a guest could not be decoded.
    BadMessage,
    /// Init could not carry out a request.
    CommandFailed,
    /// Not even a child of a program is left.
    NothingLeft,
    /// A program has exited or was killed.
    ProcessEnded,
    /// A program could not be started.
    ProcessNotStarted,
    /// A program has started.
    ProcessStarted,
    /// A step of the node's set-up has failed.
    SetupError,
}

impl InitEvent {
    /// The event's name in logs and reports. Recordings store it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AllEnded => "all processes ended",
            Self::BadMessage => "bad SDK message",
            Self::CommandFailed => "command failed",
            Self::NothingLeft => "no process is left",
            Self::ProcessEnded => "process ended",
            Self::ProcessNotStarted => "process not started",
            Self::ProcessStarted => "process started",
            Self::SetupError => "trouble",
        }
    }
}
