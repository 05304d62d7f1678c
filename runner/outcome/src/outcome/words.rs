//! Faults and chaosrun's own guest events in plain words.

use serde_json::Value;

use super::event::InjectedFault;
use super::time::human_duration;
use chaosrun_language::scenario::scalar::signed_duration;

/// Details of a fault that are bookkeeping, or that its sentence has already.
const UNLISTED: [&str; 17] = [
    "status",
    "handled",
    "role_presumed",
    "by_role",
    "call",
    "healed",
    "role",
    "shape",
    "id",
    "lasted_ns",
    "one_way",
    "process",
    "restart-after",
    "sides",
    "source",
    "to",
    "why",
];

/// Joins names as in "a, b and c".
fn listed<S: AsRef<str>>(names: &[S]) -> String {
    match Vec::from_iter(names.iter().map(AsRef::as_ref)).as_slice() {
        [] | ["ALL"] => "every node".to_owned(),
        [only] => (*only).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A duration with three significant digits.
pub(super) fn rough_duration(ns: u64) -> String {
    let unit = 10_u64.pow(ns.max(1).ilog10().saturating_sub(2));
    human_duration(ns.saturating_add(unit / 2) / unit * unit)
}

/// Turns a drift such as `-250000000ppb` into `-25%`.
fn percent_of_ppb(text: &str) -> Option<String> {
    let ppb: i64 = text.strip_suffix("ppb")?.parse().ok()?;
    let sign = if ppb < 0 { "-" } else { "" };
    let ppm = ppb.unsigned_abs() / 1_000;
    let digits = format!("{}.{:04}", ppm / 10_000, ppm % 10_000);
    Some(format!(
        "{sign}{}%",
        digits.trim_end_matches('0').trim_end_matches('.')
    ))
}

/// Formats a value without JSON's punctuation, and durations and their ranges in rounded units.
pub(crate) fn plain_value(value: &Value) -> String {
    let duration = |part: &str| {
        if !part.ends_with('s') {
            return None;
        }
        let ns = signed_duration(part).ok()?;
        let sign = if ns < 0 { "-" } else { "" };
        Some(format!("{sign}{}", rough_duration(ns.unsigned_abs())))
    };
    match value {
        Value::String(text) => match text.split("..").map(duration).collect::<Option<Vec<_>>>() {
            Some(mut ends) => {
                ends.dedup();
                ends.join(" to ")
            }
            None => text.clone(),
        },
        Value::Array(items) => {
            let separator = if items.iter().any(Value::is_array) {
                " | "
            } else {
                " "
            };
            Vec::from_iter(items.iter().map(plain_value)).join(separator)
        }
        Value::Object(fields) => Vec::from_iter(fields.iter().filter_map(plain_field)).join(", "),
        other => other.to_string(),
    }
}

fn plain_field((name, value): (&String, &Value)) -> Option<String> {
    match value {
        Value::Null | Value::Bool(false) => None,
        Value::Bool(true) => Some(name.replace('_', " ")),
        value => {
            let value = plain_value(value);
            (!value.is_empty()).then(|| format!("{} {value}", name.replace('_', " ")))
        }
    }
}

/// The details of an event that chaosrun or its guest programs have generated.
pub(super) fn own_event(details: &Value) -> String {
    let mut details = details.clone();
    // The flag is also set if chaosrun stops a program for another reason, as it does a load.
    match details
        .as_object_mut()
        .and_then(|fields| fields.remove("by_fault"))
    {
        Some(Value::Bool(true)) => format!("{}, caused by chaosrun", plain_value(&details)),
        _ => plain_value(&details),
    }
}

impl InjectedFault {
    /// The fault as a sentence, such as "db was killed for 1.7 s". `lasted_ns` is its real duration, if it
    /// has ended.
    pub fn in_words(&self, lasted_ns: Option<u64>) -> String {
        let named = &self.details.named;
        let rough = |ns: Option<u64>| ns.filter(|ns| *ns > 0).map(rough_duration);
        if let Some(sentence) = self.fate_of_request(rough(lasted_ns.or(self.max_duration_ns))) {
            return sentence;
        }
        let mut sentence = self.effect();
        let restart = named.get("restart-after").map(plain_value);
        sentence += &match (rough(lasted_ns), rough(self.max_duration_ns), restart) {
            (Some(real), Some(planned), _) | (Some(real), _, Some(planned)) if real != planned => {
                format!(" for {real} instead of the planned {planned}")
            }
            (Some(time), ..) | (None, _, Some(time)) => format!(" for {time}"),
            (None, Some(planned), None) => format!(" for a planned {planned}"),
            (None, None, None) => String::new(),
        };
        let others = named
            .iter()
            .filter(|(name, _)| !UNLISTED.contains(&name.as_str()) || self.is_limit(name));
        let others = Vec::from_iter(others.filter_map(|detail| self.plain_detail(detail)));
        if !others.is_empty() {
            sentence += &format!(" ({})", others.join(", "));
        }
        sentence + &named.get("call").and_then(trigger).unwrap_or_default()
    }

    /// Describes one of the fault's named details.
    pub fn plain_detail(&self, (name, value): (&String, &Value)) -> Option<String> {
        match value.as_str().and_then(percent_of_ppb) {
            Some(percent) if self.class == "clock" => Some(format!("{name} {percent}")),
            _ => plain_field((name, value)),
        }
    }

    /// Whether a detail is the `to` of a fault that has a rate, and no receivers.
    fn is_limit(&self, detail: &str) -> bool {
        detail == "to" && self.class != "network"
    }

    fn effect(&self) -> String {
        let text = |key: &str| self.details.named.get(key).and_then(Value::as_str);
        let process = text("process").filter(|process| *process != listed(&self.affected_nodes));
        let nodes = self.with_role(listed(&self.affected_nodes));
        let subject = process.map_or(nodes.clone(), |process| format!("{process} on {nodes}"));
        let was = if self.affected_nodes.len() > 1 && process.is_none() {
            "were"
        } else {
            "was"
        };
        let receivers = text("to").map(|to| {
            // A fault may list its only sender among the receivers, where it has no effect.
            let mut names = Vec::from_iter(to.split(','));
            if names.len() > 1 {
                names.retain(|name| self.affected_nodes != [*name]);
            }
            format!(" to {}", listed(&names))
        });
        let packets = format!("packets from {nodes}{}", receivers.unwrap_or_default());
        match &*self.name {
            "partition" => self.partition().unwrap_or(format!("{nodes} {was} cut off")),
            "process-kill" => format!("{subject} {was} killed"),
            "process-pause" => format!("{subject} {was} paused"),
            "process-restart" => format!("{subject} {was} told to stop, and restarted"),
            "kill" => format!("the machine of {nodes} was killed"),
            "pause" => format!("the machine of {nodes} was paused"),
            "throttle" => format!("the CPU of {nodes} was slowed"),
            "power-loss" => format!("{nodes} lost power"),
            "latency" | "jitter" => format!("{packets} were delayed"),
            "loss" => format!("{packets} were dropped"),
            "corrupt" => format!("{packets} were corrupted"),
            "reorder" => format!("{packets} were reordered"),
            "duplicate" => format!("{packets} were duplicated"),
            "bandwidth" => format!("{packets} were rate-limited"),
            "flap" => format!("{packets} got through only at times"),
            "disk-slow" => format!("the disk of {nodes} was slow"),
            "disk-full" => format!("the disk of {nodes} was full"),
            "clock-skew" | "clock-jump" | "clock-drift" => {
                format!("the clock of {nodes} was wrong")
            }
            "memory-pressure" => format!("{nodes} {was} short of memory"),
            "call-hold" => format!("a thread of {nodes} was held"),
            "call-error" => format!("a system call of {nodes} failed"),
            "connection-delay" => format!("a connection of {nodes} was delayed"),
            "connection-stall" => format!("a connection of {nodes} stalled"),
            "connection-hold" => format!("the data of a connection of {nodes} was held back"),
            "connection-split" => format!("messages from {nodes} arrived in parts"),
            "http-error" => self.http_error(&nodes),
            "sql-error" => format!("a transaction of {nodes} failed with a conflict"),
            "join" => format!("{nodes} joined"),
            "restart" if text("grace").is_some() => format!("{nodes} {was} rebooted cleanly"),
            "connection-reset" => format!("a connection of {nodes} was reset"),
            _ => format!("{} on {nodes}", self.specific_kind()),
        }
    }

    /// What a fault of a connection has done to the named request at which it was injected.
    fn fate_of_request(&self, length: Option<String>) -> Option<String> {
        let named = &self.details.named;
        let call = |key: &str| named.get("call")?[key].as_str();
        let (client, server, request) = (call("node")?, call("server")?, call("request")?);
        let hits_reply = match self.subject()? {
            _ if call("phase")? != "before" => return None,
            node if node == client => false,
            node if node == server => true,
            _ => return None,
        };
        let is_handled = named.get("handled").is_some_and(|it| *it == true);
        Some(match (&*self.name, hits_reply) {
            ("connection-reset", false) => {
                format!("the connection was reset as {client} sent `{request}` to {server}")
            }
            ("connection-reset", true) => {
                format!("the reply of {server} to `{request}` from {client} was lost in a reset")
            }
            ("connection-hold", false) => {
                format!(
                    "`{request}` from {client} reached {server} {} late",
                    length?
                )
            }
            ("connection-hold", true) => {
                format!(
                    "the reply of {server} to `{request}` reached {client} up to {} late",
                    length?
                )
            }
            ("sql-error", false) => {
                format!(
                    "{server} rolled back a transaction of {client} at `{request}`, for a conflict"
                )
            }
            ("http-error", false) => {
                let status = named.get("status")?;
                let when = if is_handled { "after" } else { "before" };
                let others = match (named.get("times"), length) {
                    (Some(_), Some(length)) => format!(", and for other requests within {length}"),
                    (Some(_), None) => ", and for other requests".to_owned(),
                    (None, _) => String::new(),
                };
                format!(
                    "{client} got {status} for `{request}` {when} {server} had handled it{others}"
                )
            }
            _ => return None,
        })
    }

    fn http_error(&self, clients: &str) -> String {
        let named = &self.details.named;
        let status = named.get("status").map(plain_value).unwrap_or_default();
        let which = match named.contains_key("times") {
            true => "requests",
            false => "a request",
        };
        let fate = match named.get("handled").is_some_and(|it| *it == true) {
            true => "had handled",
            false => "never got",
        };
        format!("{clients} got status {status} for {which} that the server {fate}")
    }

    /// The node that had the fault's `role`: its only target, or the first that is alone on its side.
    pub fn subject(&self) -> Option<&str> {
        let Some(sides) = self.details.named.get("sides") else {
            let [only] = &self.affected_nodes[..] else {
                return None;
            };
            return Some(only);
        };
        let [first, second] = &sides.as_array()?[..] else {
            return None;
        };
        let alone = [first, second]
            .into_iter()
            .find(|side| side.get(1).is_none())?;
        alone.get(0)?.as_str()
    }

    /// Names the role of `nodes`, if that is the fault's subject.
    fn with_role(&self, nodes: String) -> String {
        match self.details.named.get("role").and_then(Value::as_str) {
            Some(role) if self.subject() == Some(&nodes) => {
                match self.details.named.contains_key("role_presumed") {
                    true => format!("the presumed {role} ({nodes})"),
                    false => format!("the {role} ({nodes})"),
                }
            }
            _ => nodes,
        }
    }

    /// The sides of a partition, in words.
    pub(super) fn partition(&self) -> Option<String> {
        let named = &self.details.named;
        let mut sides: Vec<Vec<String>> =
            serde_json::from_value(named.get("sides")?.clone()).ok()?;
        let is_one_way = named.get("one_way").is_some_and(|it| *it == true);
        if named.contains_key("shape") {
            let ring = Vec::from_iter(sides.iter().map(|side| side.join("+"))).join(", ");
            return Some(format!(
                "each node reached only its neighbors in the ring {ring}"
            ));
        }
        let listed = |side: &Vec<String>| self.with_role(listed(side));
        if !is_one_way {
            sides.sort_by_key(Vec::len);
        }
        let (first, others) = sides.split_first()?;
        let rest = Vec::from_iter(others.iter().map(listed));
        Some(match (is_one_way, first.len()) {
            (true, _) => format!(
                "nothing from {} reached {}",
                listed(first),
                rest.join(" or ")
            ),
            (_, 1) => format!(
                "{} was cut off from {}",
                listed(first),
                rest.join(", and from ")
            ),
            _ => format!(
                "{} were cut off from {}",
                listed(first),
                rest.join(", and from ")
            ),
        })
    }
}

/// The system call at which a fault struck, as a clause.
fn trigger(call: &Value) -> Option<String> {
    let program = call["program"].as_str()?;
    let syscall = call["syscall"].as_str()?;
    // The driver of a store makes this call only to offer a place for a fault.
    if program == chaosrun_language::plan::workload::IDLE_PROGRAM {
        return Some(", while no work was in progress".to_owned());
    }
    let when = match call["phase"].as_str() {
        Some("before") => "just before",
        Some(_) => "just after",
        None => "during",
    };
    let object = match (call["file"].as_str(), call["port"].as_u64()) {
        (Some(file), _) => format!(" of {file}"),
        (_, Some(port)) => format!(" on port {port}"),
        _ => String::new(),
    };
    let node = call["node"].as_str()?;
    if let Some(request) = call["request"].as_str() {
        let server = call["server"]
            .as_str()
            .map_or(object, |it| format!(" to {it}"));
        return Some(format!(", {when} {node} sent `{request}`{server}"));
    }
    let caller = if node == program {
        node.to_owned()
    } else {
        format!("{program} on {node}")
    };
    Some(match (syscall, call["file"].as_str()) {
        ("partial-write", _) => format!(", in the middle of a write{object} by {caller}"),
        ("store", Some(file)) => format!(", {when} a store to the mapped file {file} by {caller}"),
        ("metadata", _) => format!(", {when} a change of the metadata{object} by {caller}"),
        _ => format!(", {when} the {syscall}{object} by {caller}"),
    })
}

/// An event of the guest tool that runs `load` and `check` commands.
pub(super) fn suite_event(details: &Value) -> String {
    match (details["code"].as_i64(), details["output"].as_str()) {
        (Some(code), _) => format!("a command ended with exit code {code}"),
        (_, Some(output)) => format!(
            "its output ends: {}",
            output.trim_end().lines().last().unwrap_or_default()
        ),
        _ if details.get("report").is_some() => "a command wrote a JUnit report".to_owned(),
        _ => plain_value(details),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn faults_are_sentences_with_rounded_times() {
        let kill = InjectedFault::new("process-kill", "process", &["db"])
            .with("restart-after", "1699334558ns");
        assert_eq!(kill.in_words(None), "db was killed for 1.7 s");
        let call = json!({
            "node": "db", "syscall": "fsync", "phase": "after", "program": "pg", "file": "/wal",
        });
        let idle = json!({ "syscall": "unlink", "program": "chaosrun-idle" });
        assert_eq!(
            kill.clone().with("call", idle).in_words(None),
            "db was killed for 1.7 s, while no work was in progress"
        );
        let aimed = kill.with("process", "pg").with("call", call).in_words(None);
        assert_eq!(
            aimed,
            "pg on db was killed for 1.7 s, just after the fsync of /wal by pg on db"
        );
        let cut = InjectedFault::new("partition", "network", &[])
            .with("sides", json!([["a", "b"], ["c"]]));
        assert_eq!(
            cut.clone().lasting(9_000_000).in_words(Some(2_000_000)),
            "c was cut off from a and b for 2 ms instead of the planned 9 ms"
        );
        for (lasted, words) in [(Some(9), "b for 9 ns"), (None, "b for a planned 9 ns")] {
            assert!(cut.clone().lasting(9).in_words(lasted).ends_with(words));
        }
        assert_eq!(
            cut.with("one_way", true).in_words(None),
            "nothing from a and b reached c"
        );
        let slow = InjectedFault::new("latency", "network", &["a"])
            .with("to", "a,b,c")
            .with("by", "2000us..2ms");
        assert_eq!(
            slow.in_words(None),
            "packets from a to b and c were delayed (by 2 ms)"
        );
    }

    #[test]
    fn values_lose_their_punctuation() {
        assert_eq!(plain_value(&json!("-57m8490ms")), "-57 min 10 s");
        let value = json!({
            "a_b": "212000000ns..1500000000ns", "c": [["n1"], ["n2", 5]], "d": false, "e": "../x",
        });
        assert_eq!(
            plain_value(&value),
            "a b 212 ms to 1.5 s, c n1 | n2 5, e ../x"
        );
    }

    #[test]
    fn a_drift_is_in_percent() {
        for (drift, words) in [
            ("-900000000ppb", "-90%"),
            ("50000ppb", "0.005%"),
            ("ppb", "ppb"),
        ] {
            let fault = InjectedFault::new("clock-drift", "clock", &["db"]).with("by", drift);
            assert!(fault.in_words(None).ends_with(&format!("(by {words})")));
            assert_eq!(plain_value(&drift.into()), drift);
        }
    }

    #[test]
    fn a_fault_at_a_request_is_told_by_what_happened_to_that() {
        let call = serde_json::json!({
            "node": "orders", "server": "payments", "request": "POST /charges", "phase": "before",
            "syscall": "send", "program": "node", "port": 80,
        });
        let words = |kind, node, details: &[(&str, Value)]| {
            let fault = InjectedFault::new(kind, "operation", &[node]).with("call", call.clone());
            let fault =
                (details.iter()).fold(fault, |it, (name, value)| it.with(name, value.clone()));
            fault.in_words(Some(1_300_000_000))
        };
        assert_eq!(
            words(
                "http-error",
                "orders",
                &[("status", 503.into()), ("handled", true.into())]
            ),
            "orders got 503 for `POST /charges` after payments had handled it"
        );
        assert_eq!(
            words("connection-hold", "payments", &[]),
            "the reply of payments to `POST /charges` reached orders up to 1.3 s late"
        );
        assert_eq!(
            words("process-kill", "orders", &[]),
            "orders was killed for 1.3 s, just before orders sent `POST /charges` to payments"
        );
    }
}
