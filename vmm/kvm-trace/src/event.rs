//! Events, and the descriptions of their kinds that the recording kernel supplied.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// One KVM tracepoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KvmEventKind {
    /// The tracepoint's name without `kvm_`.
    pub name: String,
    pub fields: Vec<KvmEventField>,
}

/// An integer field of a tracepoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KvmEventField {
    pub name: String,
    /// In bytes: 1, 2, 4 or 8.
    pub size: u8,
    pub signed: bool,
    /// The names of values. Exit reasons have one table for each `isa`, which counts from 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub symbols: Vec<BTreeMap<u64, String>>,
}

/// One hit of a tracepoint. It displays as a line of `kvm-trace dump`.
#[derive(Debug, Clone)]
pub struct KvmEvent {
    /// The position in the trace, from 1.
    pub(crate) number: u64,
    /// Nanoseconds of host time since the first event.
    pub(crate) time: u64,
    /// Processes and threads are numbered from 1, in the order of their first events.
    pub(crate) process: u32,
    pub(crate) thread: u32,
    pub(crate) kind: Arc<KvmEventKind>,
    /// One zero-extended value for each field of `kind`.
    pub(crate) values: Vec<u64>,
}

impl KvmEvent {
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&KvmEventField, u64)> {
        self.kind.fields.iter().zip(self.values.iter().copied())
    }

    pub(crate) fn value(&self, name: &str) -> Option<u64> {
        self.fields()
            .find_map(|(field, value)| (field.name == name).then_some(value))
    }

    /// The error with which `KVM_RUN` returned, if this event is such a return.
    pub(crate) fn errno(&self) -> Option<i32> {
        let result = self.value("errno")? as i32;
        (result < 0).then(|| result.saturating_neg())
    }

    /// The reason of an exit; `None` for other events.
    pub(crate) fn reason(&self) -> Option<String> {
        match self.errno() {
            // After an error, the `reason` field can be left over from the previous exit.
            Some(libc::EINTR) => Some("interrupted".to_owned()),
            Some(errno) => Some(format!("errno {errno}")),
            None => {
                let (field, value) = self
                    .fields()
                    .find(|(field, _)| field.name.ends_with("reason"))?;
                Some(self.format_value(field, value))
            }
        }
    }

    pub(crate) fn format_value(&self, field: &KvmEventField, value: u64) -> String {
        let table = self.value("isa").unwrap_or(1).wrapping_sub(1) as usize;
        if let Some(symbol) = field.symbols.get(table).and_then(|table| table.get(&value)) {
            symbol.clone()
        } else if field.signed {
            let unused = 64 - 8 * field.size;
            ((value << unused).cast_signed() >> unused).to_string()
        } else if value < 10 {
            value.to_string()
        } else {
            format!("{value:#x}")
        }
    }
}

impl fmt::Display for KvmEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, nanos) = (self.time / 1_000_000_000, self.time % 1_000_000_000);
        write!(
            f,
            "{:>7} {seconds}.{nanos:09} thread {} {}",
            self.number, self.thread, self.kind.name
        )?;
        for (field, value) in self.fields() {
            write!(f, " {}={}", field.name, self.format_value(field, value))?;
        }
        Ok(())
    }
}
