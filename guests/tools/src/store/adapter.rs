//! One process of a key-value adapter: sends it requests, and reports them with their results.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::Stdio;

use chaosrun_sdk::serde_json::{Map, Value, json};

use super::load::{KEYS, StoreRequest, value_limit};
use super::program::ChildProgram;
use super::reply::{self, AdapterReply};
use super::{StoreDriver, StoreProblem};

const OPERATIONS: [&str; 8] = [
    "put",
    "get",
    "delete",
    "scan",
    "transaction",
    "maintain",
    "reopen",
    "concurrent",
];
/// The limit on the entries of a scan that are reported.
const MAX_ENTRIES: usize = 64;

/// Keys with the fingerprints of their values.
pub type KeyValues = Map<String, Value>;

pub struct AdapterProcess {
    program: ChildProgram,
    last_id: u64,
}

fn name_of(request: &StoreRequest) -> &'static str {
    match request {
        StoreRequest::Write(changes) => match changes[..] {
            [(_, Some(_))] => "put",
            [(_, None)] => "delete",
            _ => "transaction",
        },
        StoreRequest::Get(_) => "get",
        StoreRequest::Scan => "scan",
        StoreRequest::Maintain => "maintain",
        StoreRequest::Reopen => "reopen",
    }
}

/// The values in the result of a request, or `None` if it has the wrong form.
fn values_in(request: &StoreRequest, words: &[&[u8]]) -> Option<KeyValues> {
    let mut values = KeyValues::new();
    match (request, words) {
        (StoreRequest::Get(key), []) => _ = values.insert(format!("k{key}"), Value::Null),
        (StoreRequest::Get(key), [value]) => {
            _ = values.insert(format!("k{key}"), reply::fingerprint(value)?.into())
        }
        (StoreRequest::Scan, _) if words.len().is_multiple_of(2) => {
            for [key, value] in words.as_chunks().0.iter().take(MAX_ENTRIES) {
                let earlier = values.insert(
                    format!("{:.40}", reply::excerpt(key)),
                    reply::fingerprint(value)?.into(),
                );
                earlier.is_none().then_some(())?;
            }
            (0..KEYS).for_each(|key| _ = values.entry(format!("k{key}")).or_insert(Value::Null));
        }
        (_, []) => {}
        _ => return None,
    }
    Some(values)
}

impl AdapterProcess {
    /// Starts the adapter, and returns it with the operations that it supports.
    pub fn open(driver: &StoreDriver<'_>) -> Result<(Self, Vec<String>), StoreProblem> {
        let mut words = driver.settings["adapter"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let mut command = driver.start("the adapter", words.next().unwrap_or_default());
        command
            .args(words)
            .arg(driver.directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut program = ChildProgram::spawn(&mut command, true)
            .map_err(|error| format!("cannot start the adapter: {error}"))?;
        let line = program.read_line(driver.timeout);
        let line = line.map_err(|ending| {
            program.problem(format!("the store did not open, and the adapter {ending}"))
        })?;
        let words = Vec::from_iter(reply::words(&line).into_iter().map(reply::excerpt));
        let has = |name: &str| words.iter().any(|word| word == name);
        let is_known = |word: &String| OPERATIONS.contains(&&**word) || value_limit(word).is_some();
        if !matches!(&words[..], [first, rest @ ..] if first == "supports" && rest.iter().all(is_known))
            || !has("put")
            || !has("get")
        {
            return Err(format!(
                "the adapter's first line is `{}`, but must be `supports put get`, followed by any \
                 of `{} max-value=BYTES`",
                reply::excerpt(&line),
                OPERATIONS[2..].join(" ")
            )
            .into());
        }
        Ok((
            Self {
                program,
                last_id: 0,
            },
            words,
        ))
    }

    pub fn close(mut self, driver: &StoreDriver<'_>) -> Result<(), StoreProblem> {
        let ending = self.program.finish(driver.timeout);
        ending.map_err(|ending| {
            self.program
                .problem(format!("at the end of its input, the adapter {ending}"))
        })
    }

    fn send(&mut self, driver: &StoreDriver<'_>, request: &StoreRequest) -> u64 {
        self.last_id += 1;
        let line = self.program.input();
        _ = write!(line, "{} {}", self.last_id, name_of(request));
        match request {
            StoreRequest::Get(key) => _ = write!(line, " k{key}"),
            StoreRequest::Write(changes) => {
                let mut values = KeyValues::new();
                for (key, value) in changes {
                    _ = write!(line, " k{key}");
                    line.extend((value.is_some() || changes.len() > 1).then_some(b' '));
                    let start = line.len();
                    match value {
                        Some(value) => reply::encode(value, line),
                        None => line.extend((changes.len() > 1).then_some(b'-')),
                    }
                    values.insert(format!("k{key}"), reply::fingerprint(&line[start..]).into());
                }
                driver.report("write", json!({ "id": self.last_id, "changes": values }));
            }
            _ => {}
        }
        line.push(b'\n');
        self.last_id
    }

    /// Sends the requests together, and waits for all replies. Returns what was read, or the first error that
    /// the store has answered with.
    pub fn exchange(
        &mut self,
        driver: &StoreDriver<'_>,
        requests: &[StoreRequest],
    ) -> Result<Result<KeyValues, StoreProblem>, StoreProblem> {
        let mut waiting = BTreeMap::from_iter(
            requests
                .iter()
                .map(|request| (self.send(driver, request), request)),
        );
        let (mut values, mut error) = (KeyValues::new(), None);
        while let Some(name) = waiting.values().next().copied().map(name_of) {
            let line = self.program.read_line(driver.timeout);
            let line = line.map_err(|ending| {
                self.program
                    .problem(format!("during `{name}`, the adapter {ending}"))
            })?;
            let invalid = || {
                format!(
                    "the adapter printed `{:.80}`, which is no valid reply to `{name}`; \
                     write logs to standard error",
                    reply::excerpt(&line)
                )
            };
            let (id, reply) = reply::parse(&line).ok_or_else(invalid)?;
            let request = waiting.remove(&id).ok_or_else(invalid)?;
            let (name, is_write) = (name_of(request), matches!(request, StoreRequest::Write(_)));
            if is_write && !matches!(reply, AdapterReply::Error(_)) {
                driver.report(
                    "acknowledged",
                    json!({ "id": id, "is_applied": reply != AdapterReply::Fail }),
                );
            }
            match reply {
                AdapterReply::Ok(words) => {
                    values.extend(values_in(request, &words).ok_or_else(invalid)?)
                }
                // Only requests that overlap can conflict.
                AdapterReply::Fail if requests.len() > 1 => {}
                AdapterReply::Fail => _ = error.get_or_insert(format!("`{name}` was refused")),
                AdapterReply::Error(text) => {
                    _ = error.get_or_insert(format!("`{name}` failed: {text}"))
                }
            }
        }
        Ok(error.map_or(Ok(values), |error| Err(error.into())))
    }
}
