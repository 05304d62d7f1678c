//! Polls of a log, which read from watches.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use etcd_client::{
    EventType, GetOptions, ResponseHeader, WatchOptions, WatchResponse, WatchStream,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::EtcdClient;
use crate::client::{ClientError, ClientResult, ConnectPurpose, ConnectTarget};
use crate::operation::{OpVariation, WorkloadOp};

const MAX_WATCHES: usize = 16;
/// How long a poll of wide data waits for its first reply, and for each further one.
const PATIENCE: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(1)];

/// The highest revision at which a member is known to have compacted.
static COMPACTED: AtomicI64 = AtomicI64::new(0);

pub fn compacted_revision() -> i64 {
    COMPACTED.load(Relaxed)
}

pub fn note_compaction(revision: i64) {
    COMPACTED.fetch_max(revision, Relaxed);
}

/// The watch of each key, with the offset at which it continues.
#[derive(Clone, Default)]
pub struct OpenWatches(Rc<RefCell<BTreeMap<u64, (i64, WatchStream)>>>);

fn follows_freely(target: ConnectTarget) -> bool {
    target.config.wide_data && target.purpose == ConnectPurpose::Load
}

impl OpenWatches {
    /// With wide data, a worker's watches outlive its failed requests, as those of an application do.
    pub fn of(target: ConnectTarget) -> Self {
        thread_local! {
            static KEPT: RefCell<BTreeMap<(usize, &'static str), OpenWatches>> = RefCell::default();
        }
        match follows_freely(target) {
            true => KEPT.with_borrow_mut(|kept| {
                kept.entry((target.worker, &target.server().node))
                    .or_default()
                    .clone()
            }),
            false => Self::default(),
        }
    }

    fn keep(&self, key: u64, next: i64, watch: WatchStream) {
        let mut open = self.0.borrow_mut();
        if open.len() >= MAX_WATCHES {
            open.pop_first();
        }
        open.insert(key, (next, watch));
    }
}

async fn next_reply(watch: &mut WatchStream) -> ClientResult<WatchResponse> {
    match watch.message().await? {
        Some(reply) if reply.compact_revision() > 0 => {
            note_compaction(reply.compact_revision());
            Err(ClientError::rejected("the revision was compacted"))
        }
        Some(reply) if !reply.canceled() => Ok(reply),
        _ => Err(ClientError::aborted("the watch was canceled")),
    }
}

impl EtcdClient {
    /// The revision up to which a poll must read, unless it takes whatever has arrived.
    async fn end_of_log(&mut self, key: &str) -> ClientResult<Option<i64>> {
        if follows_freely(self.target) {
            return Ok(None);
        }
        if self.target.config.wide_data {
            // A deleted key has no revision, so the end is a write to a neighbor that the watch also covers.
            let reply = self.client.put(format!("{key}end"), "", None).await?;
            return Ok(Some(reply.header().map_or(0, ResponseHeader::revision)));
        }
        let current = self
            .range(key, GetOptions::new().with_keys_only())
            .await?
            .pop();
        Ok(Some(current.map_or(0, |current| current.mod_revision())))
    }

    pub(super) async fn poll(
        &mut self,
        op: &WorkloadOp,
        key: &str,
        from: i64,
    ) -> ClientResult<Value> {
        let (mut entries, mut next, mut seen) = (Vec::new(), from, 0);
        let end = self.end_of_log(key).await?;
        if end.is_some_and(|end| end < from.max(1)) {
            return Ok(json!([]));
        }
        let open = self.watches.0.borrow_mut().remove(&op.key);
        let mut watch = match open.filter(|(next, _)| *next == from) {
            Some((_, watch)) => watch,
            None => {
                let options = WatchOptions::new()
                    .with_prefix()
                    .with_start_revision(from.max(1));
                self.client.watch(key, Some(options)).await?
            }
        };
        if end.is_none() && op.has(OpVariation::Bookmark) {
            watch.request_progress().await?;
        }
        while end.is_none_or(|end| seen < end) {
            let patience = end.map_or(PATIENCE[usize::from(!entries.is_empty())], |_| {
                Duration::MAX
            });
            let Ok(reply) = timeout(patience, next_reply(&mut watch)).await else {
                break;
            };
            let reply = reply?;
            if reply.events().is_empty() && !reply.created() {
                entries.extend(reply.header().map(|header| json!([header.revision()])));
            }
            for (event, pair) in reply
                .events()
                .iter()
                .filter_map(|event| Some((event, event.kv()?)))
            {
                seen = pair.mod_revision();
                if pair.key() == key.as_bytes() {
                    let value = (event.event_type() == EventType::Put).then(|| pair.value());
                    entries.push(json!([seen, op.codec.decode_option(value)]));
                    next = seen + 1;
                }
            }
        }
        self.watches.keep(op.key, next, watch);
        Ok(entries.into())
    }
}
