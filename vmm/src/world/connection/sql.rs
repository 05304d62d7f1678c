//! Conflicts of transactions in PostgreSQL and MySQL.
//!
//! The server gets a statement that fails and rolls back what a conflict would, and the client gets a
//! conflict in place of that error. Both keep their lengths, so no sequence numbers need to be translated.

use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

use super::OutgoingFrame;
use super::segment::OutgoingSegment;
use crate::trace::{RequestKind, SqlDialect, TracedRequest};
use crate::world::fabric::FrameImpairment;

/// No statement, and no name of a prepared one, begins with this.
const INVALID: u8 = b')';
/// The most bytes of MySQL's reply to a rollback.
const MAX_ROLLBACK_REPLY: usize = 256;

/// A fault that fails one statement with an error that tells the client to repeat its transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlConflict {
    is_deadlock: bool,
    stage: ConflictStage,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum ConflictStage {
    AwaitsStatement,
    Open(SqlExchange),
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SqlExchange {
    /// The client and the server.
    ends: [SocketAddrV4; 2],
    dialect: SqlDialect,
    statement: StreamPatch,
    /// The sequence number that the client expected next when it sent the statement.
    reply_start: u32,
    error: Option<StreamPatch>,
}

/// Bytes that replace those at a sequence number, also in retransmissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StreamPatch {
    start: u32,
    bytes: Vec<u8>,
}

impl StreamPatch {
    /// The frame for a segment that has some of its bytes.
    fn apply(&self, segment: &OutgoingSegment<'_>) -> Option<Vec<u8>> {
        let first = segment.header.sequence_number.wrapping_sub(self.start);
        let (mut payload, mut overlaps) = (segment.payload.to_vec(), false);
        for (byte, index) in payload.iter_mut().zip(0..) {
            if let Some(new) = self.bytes.get(first.wrapping_add(index) as usize) {
                (*byte, overlaps) = (*new, true);
            }
        }
        overlaps.then(|| segment.with(segment.header.clone(), &payload))
    }

    const fn is_acknowledged(&self, number: u32) -> bool {
        let end = self.start.wrapping_add(self.bytes.len() as u32);
        number.wrapping_sub(end).cast_signed() >= 0
    }
}

impl SqlConflict {
    /// PostgreSQL reports a deadlock or a serialization failure. MySQL has one error for both.
    pub const fn new(is_deadlock: bool) -> Self {
        Self {
            is_deadlock,
            stage: ConflictStage::AwaitsStatement,
        }
    }

    /// Whether it must stay armed, because the client would otherwise get the server's own error.
    pub(super) const fn is_open(&self) -> bool {
        matches!(self.stage, ConflictStage::Open(_))
    }

    pub(super) const fn is_done(&self) -> bool {
        matches!(self.stage, ConflictStage::Done)
    }

    /// The frames that take the place of a segment, if any do. It `matches` if it may begin the statement.
    pub(super) fn apply(
        &mut self,
        ends: [SocketAddrV4; 2],
        matches: bool,
        segment: &OutgoingSegment<'_>,
    ) -> Option<Vec<OutgoingFrame>> {
        if matches && self.stage == ConflictStage::AwaitsStatement {
            self.stage = ConflictStage::Open(SqlExchange::begin(ends, segment)?);
        }
        let (ConflictStage::Open(exchange), header) = (&mut self.stage, &segment.header) else {
            return None;
        };
        let is_from_client = exchange.ends == ends;
        if !is_from_client && exchange.ends != [ends[1], ends[0]] {
            return None;
        }
        let has_arrived = |it: &StreamPatch| it.is_acknowledged(header.acknowledgment_number);
        if header.syn || is_from_client && exchange.error.as_ref().is_some_and(has_arrived) {
            self.stage = ConflictStage::Done;
            return None;
        }
        let frames = match is_from_client {
            true => vec![exchange.statement.apply(segment)?],
            false => exchange.answer(segment, self.is_deadlock)?,
        };
        Some(
            frames
                .into_iter()
                .map(|it| (it, FrameImpairment::default()))
                .collect(),
        )
    }

    /// Finds PostgreSQL's error in a `reply`, and returns its offset and a conflict of the same length.
    pub fn for_postgres(reply: &[u8], is_deadlock: bool) -> Option<(usize, Vec<u8>)> {
        let (code, text) = match is_deadlock {
            true => ("40P01", "deadlock detected"),
            false => (
                "40001",
                "could not serialize access due to concurrent update",
            ),
        };
        (0..reply.len()).find_map(|offset| {
            let [b'E', 0, 0, high, low, b'S', ..] = reply[offset..] else {
                return None;
            };
            let error = reply[offset..].get(..=usize::from(u16::from_be_bytes([high, low])))?;
            // A syntax error, or an unknown prepared statement.
            let is_own = |it: &[u8]| matches!(it, b"\0C42601\0" | b"\0C26000\0");
            error.windows(8).find(|it| is_own(it))?;
            let mut conflict = error[..5].to_vec();
            conflict.extend(format!("SERROR\0VERROR\0C{code}\0M").bytes());
            // Clients ignore a field of an unknown type, such as `z`.
            let room = error.len().checked_sub(conflict.len() + b"\0z\0\0".len())?;
            conflict.extend(text.bytes().take(room).chain(*b"\0z"));
            conflict.resize(error.len() - 2, b' ');
            conflict.extend([0, 0]);
            Some((offset, conflict))
        })
    }

    /// If a part of MySQL's `reply` ends with an error, returns a conflict that is as long as all parts. This
    /// one begins at `offset`.
    pub fn for_mysql(reply: &[u8], offset: usize) -> Option<Vec<u8>> {
        let is_error = |start: usize| match reply[start..] {
            [low, high, 0, 1, 0xff, ..] => {
                start + 4 + usize::from(u16::from_le_bytes([low, high])) == reply.len()
            }
            _ => false,
        };
        (0..reply.len()).find(|it| offset + it <= MAX_ROLLBACK_REPLY && is_error(*it))?;
        let length = offset + reply.len() - 4;
        let mut conflict = [
            &(length as u32).to_le_bytes()[..3],
            &[1, 0xff],
            &1213_u16.to_le_bytes(),
        ]
        .concat();
        conflict
            .extend(b"#40001Deadlock found when trying to get lock; try restarting transaction");
        conflict.resize(4 + length, b' ');
        Some(conflict)
    }
}

impl SqlExchange {
    /// The exchange that a segment begins, if that has a statement on rows.
    fn begin(ends: [SocketAddrV4; 2], segment: &OutgoingSegment<'_>) -> Option<Self> {
        let message = segment.payload;
        let RequestKind::Rows(dialect) = TracedRequest::of(message)?.kind else {
            return None;
        };
        let (offset, bytes) = match (dialect, message) {
            (SqlDialect::Postgres, [b'Q', ..]) => (5, vec![INVALID]),
            // The text of Parse and the statement of Bind each follow a name.
            (SqlDialect::Postgres, _) => (
                6 + message.get(5..)?.iter().position(|it| *it == 0)?,
                vec![INVALID],
            ),
            (SqlDialect::Mysql, _) => (0, rollback_and_error(message)?),
        };
        Some(Self {
            ends,
            dialect,
            statement: StreamPatch {
                start: segment.header.sequence_number.wrapping_add(offset as u32),
                bytes,
            },
            reply_start: segment.header.acknowledgment_number,
            error: None,
        })
    }

    /// The frames that take the place of a segment of the server, if any do.
    fn answer(&mut self, segment: &OutgoingSegment<'_>, is_deadlock: bool) -> Option<Vec<Vec<u8>>> {
        let mut header = segment.header.clone();
        let offset = header
            .sequence_number
            .wrapping_sub(self.reply_start)
            .cast_signed();
        match self.dialect {
            _ if self.error.is_some() => {}
            SqlDialect::Postgres => {
                let (offset, bytes) = SqlConflict::for_postgres(segment.payload, is_deadlock)?;
                let start = header.sequence_number.wrapping_add(offset as u32);
                self.error = Some(StreamPatch { start, bytes });
            }
            // The client must never take the success of the rollback for that of its statement.
            SqlDialect::Mysql => {
                let offset = usize::try_from(offset).ok()?;
                let Some(bytes) = SqlConflict::for_mysql(segment.payload, offset) else {
                    return match header.fin || header.rst {
                        true => Some(vec![segment.reset(self.reply_start)]),
                        false => (!segment.payload.is_empty()).then(Vec::new),
                    };
                };
                header.sequence_number = self.reply_start;
                let frame = segment.with(header, &bytes);
                let start = self.reply_start;
                self.error = Some(StreamPatch { start, bytes });
                return Some(vec![frame]);
            }
        }
        Some(vec![self.error.as_ref()?.apply(segment)?])
    }
}

/// The start of two queries that are together as long as MySQL's `query`. Unlike in PostgreSQL, an error
/// alone would leave the transaction open.
fn rollback_and_error(query: &[u8]) -> Option<Vec<u8>> {
    let (&header, payload) = query.split_first_chunk()?;
    let command: &[u8] = match payload {
        [_, 0, 1, ..] => &[3, 0, 1],
        _ => &[3],
    };
    let rollback = [command, b"ROLLBACK"].concat();
    let length = rollback.len() as u32;
    let rest = u32::from_le_bytes(header).checked_sub(4 + length)?;
    Some(
        [
            &length.to_le_bytes(),
            &rollback[..],
            &rest.to_le_bytes(),
            command,
            &[INVALID],
        ]
        .concat(),
    )
}
