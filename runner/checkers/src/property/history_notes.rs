//! What a history's clients have said beside their operations: which server answered, and why an operation
//! failed. No verdict depends on it.

use std::sync::Arc;

use serde_json::Value;

use super::history::{ClientOperation, MAX_OPERATIONS};
use super::json::ExactJson;
use crate::outcome::text::clip;

const MAX_SERVER_BYTES: usize = 40;
const MAX_ERROR_BYTES: usize = 80;

#[derive(Debug, Clone)]
struct ServerChange {
    seq: u64,
    node: String,
    process: u64,
    server: String,
}

/// Shared between snapshots, and only searched when a violation is reported.
#[derive(Debug, Clone, Default)]
pub(super) struct OperationNotes {
    servers: Arc<Vec<ServerChange>>,
    /// By the sequence number of the invocation.
    errors: Arc<Vec<(u64, Box<str>)>>,
}

impl OperationNotes {
    pub fn on_server_event(&mut self, seq: u64, node: &str, details: &Value) {
        if let (Some(process), Some(server)) =
            (details["process"].as_u64(), details["server"].as_str())
            && self.servers.len() < MAX_OPERATIONS
        {
            let node = node.to_owned();
            let server = clip(server, MAX_SERVER_BYTES);
            Arc::make_mut(&mut self.servers).push(ServerChange {
                seq,
                node,
                process,
                server,
            });
        }
    }

    pub fn on_failure(&mut self, operation: &ClientOperation, value: &ExactJson) {
        if let ExactJson::String(error) = value {
            Arc::make_mut(&mut self.errors)
                .push((operation.invoked.seq, clip(error, MAX_ERROR_BYTES).into()));
        }
    }

    /// The server that answered an operation, or that it was sent to if its outcome is unknown.
    pub fn server(&self, operation: &ClientOperation) -> Option<&str> {
        let end = operation.returned.unwrap_or(operation.invoked).seq;
        let earlier = &self.servers[..self.servers.partition_point(|change| change.seq < end)];
        let change = earlier
            .iter()
            .rfind(|it| it.process == operation.process && it.node == operation.node)?;
        Some(&change.server)
    }

    pub fn error(&self, operation: &ClientOperation) -> Option<&str> {
        self.errors
            .iter()
            .find(|(seq, _)| *seq == operation.invoked.seq)
            .map(|(_, error)| &**error)
    }
}
