//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use crate::clock::Clock;
use crate::protocol::{Index, Log, LogPosition, Timestamp};

pub(crate) mod protocol {
    #[deprecated(note = "use `protocol::MessageBody`")]
    pub use crate::protocol::MessageBody as Body;
    #[deprecated(note = "use `protocol::NodeEvent`")]
    pub use crate::protocol::NodeEvent as Note;
    #[deprecated(note = "use `protocol::NodeInput`")]
    pub use crate::protocol::NodeInput as Input;
    #[deprecated(note = "use `protocol::ReadMode`")]
    pub use crate::protocol::ReadMode as Reads;
    #[deprecated(note = "use `protocol::RestoreError`")]
    pub use crate::protocol::RestoreError as Rejected;

    #[deprecated(note = "use `protocol::AppendEntries`")]
    pub type Append = crate::protocol::AppendEntries;
    #[deprecated(note = "use `protocol::RaftConfig`")]
    pub type Config = crate::protocol::RaftConfig;
    #[deprecated(note = "use `protocol::DurableState`")]
    pub type Durable = crate::protocol::DurableState;
    #[deprecated(note = "use `protocol::KvStateMachine`")]
    pub type Machine = crate::protocol::KvStateMachine;
    #[deprecated(note = "use `protocol::Timestamp`")]
    pub type Moment = crate::protocol::Timestamp;
    #[deprecated(note = "use `protocol::NodeOutput`")]
    pub type Output = crate::protocol::NodeOutput;
    #[deprecated(note = "use `protocol::LogPosition`")]
    pub type Place = crate::protocol::LogPosition;
}

pub(crate) mod settings {
    #[deprecated(note = "use `settings::ServerAddress`")]
    pub type Server = crate::settings::ServerAddress;
}

pub(crate) mod storage {
    #[deprecated(note = "use `storage::RecoveryReport`")]
    pub type Recovered = crate::storage::RecoveryReport;
    #[deprecated(note = "use `storage::DiskFaultCounts`")]
    pub type Troubles = crate::storage::DiskFaultCounts;
}

pub(crate) mod wire {
    #[deprecated(note = "use `wire::WireMessage`")]
    pub use crate::wire::WireMessage as Wire;

    #[deprecated(note = "use `wire::FrameDecoder`")]
    pub type Decoder = crate::wire::FrameDecoder;
}

impl Clock {
    #[doc(hidden)]
    #[deprecated(note = "use `timestamp`")]
    pub fn moment(&self) -> Timestamp {
        self.timestamp()
    }
}

impl Log {
    #[doc(hidden)]
    #[deprecated(note = "use `position`")]
    pub fn place(&self, index: Index) -> Option<LogPosition> {
        self.position(index)
    }
}
