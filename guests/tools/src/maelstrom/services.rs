//! The services that Maelstrom offers to nodes, each as weak as its specification allows.
//!
//! <https://github.com/jepsen-io/maelstrom/blob/main/doc/services.md>

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::Receiver;

use chaosrun_sdk::random;
use chaosrun_sdk::serde_json::{Value as Json, json};

use super::transport::{Endpoint, ReceivedMessage};

/// The names of the services.
pub const NAMES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// The error code for a destination that does not exist.
pub const NODE_NOT_FOUND: u64 = 1;
/// The error code for a key that does not exist.
pub const KEY_DOES_NOT_EXIST: u64 = 20;
const NOT_SUPPORTED: u64 = 10;
const PRECONDITION_FAILED: u64 = 22;

/// How many writes a client of `seq-kv` can lag behind.
const MAX_LAG: usize = 32;
/// How many replicas `lww-kv` simulates.
const REPLICAS: usize = 5;
/// A write to `lww-kv` reaches all replicas within this many requests.
const MAX_GOSSIP_DELAY: u64 = 16;
/// The clocks of those replicas differ by less than this many requests.
const MAX_CLOCK_SKEW: u64 = 4;

/// Returns a random number below its argument.
type Choose<'a> = &'a mut dyn FnMut(u64) -> u64;

/// Answers requests, and the greetings of relays, for as long as the process lives.
pub fn serve(mut endpoint: Endpoint, inbox: &Receiver<ReceivedMessage>, workload: &str) {
    let mut services = Services::default();
    for ReceivedMessage { message, from, .. } in inbox {
        let reply = if message["body"].is_null() {
            json!({ "welcome": "services", "workload": workload })
        } else {
            let mut body = services.handle(&message, &mut random::below);
            body["in_reply_to"] = message["body"]["msg_id"].clone();
            json!({ "src": message["dest"], "dest": message["src"], "body": body })
        };
        endpoint.send(from, reply.to_string());
    }
}

/// The body of an error.
pub fn error(code: u64, text: &str) -> Json {
    json!({ "type": "error", "code": code, "text": text })
}

#[derive(Default)]
struct Services {
    linearizable: BTreeMap<String, Json>,
    sequential: SequentialKv,
    last_write_wins: LastWriteWinsKv,
    next_timestamp: u64,
}

impl Services {
    /// Returns the body of the reply to a message.
    fn handle(&mut self, message: &Json, choose: Choose<'_>) -> Json {
        let body = &message["body"];
        let key = body["key"].to_string();
        match message["dest"].as_str() {
            Some("lin-kv") => {
                let (reply, written) = apply(body, self.linearizable.get(&key));
                self.linearizable.extend(written.map(|value| (key, value)));
                reply
            }
            Some("seq-kv") => {
                let client = message["src"].to_string();
                self.sequential.handle(client, key, body, choose)
            }
            Some("lww-kv") => self.last_write_wins.handle(key, body, choose),
            Some("lin-tso") if body["type"] == "ts" => {
                self.next_timestamp += 1;
                json!({ "type": "ts_ok", "ts": self.next_timestamp - 1 })
            }
            _ => unsupported(body),
        }
    }
}

fn unsupported(body: &Json) -> Json {
    let text = format!("this service has no request of type {}", body["type"]);
    error(NOT_SUPPORTED, &text)
}

/// Applies a request to the value of its key. Returns the reply, and the value to write, if any.
fn apply(body: &Json, current: Option<&Json>) -> (Json, Option<Json>) {
    let missing = || (error(KEY_DOES_NOT_EXIST, "the key does not exist"), None);
    match (body["type"].as_str(), current) {
        (Some("read"), Some(value)) => (json!({ "type": "read_ok", "value": value }), None),
        (Some("read"), None) => missing(),
        (Some("write"), _) => (json!({ "type": "write_ok" }), Some(body["value"].clone())),
        (Some("cas"), Some(value)) if *value != body["from"] => {
            let text = format!("expected {}, found {value}", body["from"]);
            (error(PRECONDITION_FAILED, &text), None)
        }
        (Some("cas"), None) if body["create_if_not_exists"] != true => missing(),
        (Some("cas"), _) => (json!({ "type": "cas_ok" }), Some(body["to"].clone())),
        _ => (unsupported(body), None),
    }
}

/// `seq-kv`: a request that changes nothing can run on a past version, but not before its client's
/// previous request.
#[derive(Default)]
struct SequentialKv {
    values: BTreeMap<String, Json>,
    /// The number of writes so far.
    version: u64,
    /// The keys of the latest writes with the values that they replaced, newest first.
    replaced: VecDeque<(String, Option<Json>)>,
    /// The version on which each client's last request ran.
    seen: BTreeMap<String, u64>,
}

impl SequentialKv {
    fn handle(&mut self, client: String, key: String, body: &Json, choose: Choose<'_>) -> Json {
        let seen = self.seen.entry(client).or_default();
        let lag = choose((self.version - *seen).min(self.replaced.len() as u64) + 1);
        let undone = self.replaced.iter().take(lag as usize);
        let past = match undone.rev().find(|(written, _)| *written == key) {
            Some((_, value)) => value.as_ref(),
            None => self.values.get(&key),
        };
        let (reply, written) = apply(body, past);
        if written.is_none() || written.as_ref() == past {
            *seen = self.version - lag;
            return reply;
        }
        let (reply, written) = apply(body, self.values.get(&key));
        if let Some(value) = written {
            self.version += 1;
            let before = self.values.insert(key.clone(), value);
            self.replaced.push_front((key, before));
            self.replaced.truncate(MAX_LAG);
        }
        *seen = self.version;
        reply
    }
}

/// `lww-kv`: each request goes to a random replica, and of two writes the higher timestamp wins.
#[derive(Default)]
struct LastWriteWinsKv {
    /// The number of requests so far, which serves as the time.
    now: u64,
    writes: BTreeMap<String, Vec<ReplicatedWrite>>,
}

struct ReplicatedWrite {
    /// The replica's clock, and the true time to break ties.
    timestamp: (u64, u64),
    value: Json,
    /// The time at which each replica learns of the write.
    arrivals: [u64; REPLICAS],
}

impl LastWriteWinsKv {
    fn handle(&mut self, key: String, body: &Json, choose: Choose<'_>) -> Json {
        self.now += 1;
        let now = self.now;
        let replica = choose(REPLICAS as u64) as usize;
        let writes = self.writes.entry(key).or_default();
        let everywhere = writes
            .iter()
            .filter(|write| write.arrivals.iter().all(|at| *at <= now));
        let settled = everywhere.map(|write| write.timestamp).max();
        writes.retain(|write| Some(write.timestamp) >= settled);
        let arrived = writes.iter().filter(|write| write.arrivals[replica] <= now);
        let current = arrived.max_by_key(|write| write.timestamp);
        let (reply, written) = apply(body, current.map(|write| &write.value));
        if let Some(value) = written {
            let mut arrivals = [(); REPLICAS].map(|()| now + 1 + choose(MAX_GOSSIP_DELAY));
            arrivals[replica] = now;
            writes.push(ReplicatedWrite {
                timestamp: (now + choose(MAX_CLOCK_SKEW), now),
                value,
                arrivals,
            });
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// One service, with seeded choices.
    struct SeededService(Services, &'static str, u64);

    impl SeededService {
        fn new(name: &'static str, seed: u64) -> Self {
            Self(Services::default(), name, seed)
        }

        fn ask(&mut self, client: &str, body: Json) -> Json {
            let Self(services, name, state) = self;
            let mut choose = |end| {
                *state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (*state >> 33) % end
            };
            let mut message = json!({ "src": client, "dest": name });
            message["body"] = body;
            services.handle(&message, &mut choose)
        }

        fn write(&mut self, client: &str, key: &str, value: u64) {
            let reply = self.ask(
                client,
                json!({ "type": "write", "key": key, "value": value }),
            );
            assert_eq!(reply["type"], "write_ok");
        }

        fn read(&mut self, client: &str, key: &str) -> Option<u64> {
            self.ask(client, json!({ "type": "read", "key": key }))["value"].as_u64()
        }

        fn cas(&mut self, client: &str, from: u64, to: u64, create: bool) -> Json {
            let body = json!({
                "type": "cas", "key": "x", "from": from, "to": to, "create_if_not_exists": create
            });
            self.ask(client, body)
        }
    }

    #[test]
    fn lin_kv_always_has_the_latest_value() {
        let mut kv = SeededService::new("lin-kv", 1);
        assert_eq!(
            kv.ask("n1", json!({ "type": "read", "key": "x" }))["code"],
            20
        );
        assert_eq!(kv.cas("n1", 0, 7, false)["code"], 20);
        assert_eq!(kv.cas("n1", 0, 7, true)["type"], "cas_ok");
        assert_eq!(kv.cas("n2", 0, 8, true)["code"], 22);
        assert_eq!(kv.read("n3", "x"), Some(7));
        assert_eq!(kv.ask("n1", json!({ "type": "ts" }))["code"], 10);
    }

    #[test]
    fn lin_tso_counts_up() {
        let mut tso = SeededService::new("lin-tso", 1);
        for (expected, client) in ["n1", "n2", "n1"].into_iter().enumerate() {
            let reply = tso.ask(client, json!({ "type": "ts" }));
            assert_eq!(reply, json!({ "type": "ts_ok", "ts": expected }));
        }
    }

    #[test]
    fn seq_kv_is_stale_but_keeps_each_clients_order() {
        let (mut kv, mut last, mut stale) = (SeededService::new("seq-kv", 1), None, 0);
        for value in 0..200 {
            kv.write("n1", "x", value);
            kv.write("n1", "y", value);
            assert_eq!(kv.read("n1", "x"), Some(value));
            let (y, x) = (kv.read("n2", "y"), kv.read("n2", "x"));
            assert!(last <= y && y <= x, "{last:?} {y:?} {x:?}");
            stale += u32::from(y < Some(value));
            last = y;
        }
        assert!(stale > 0);
        kv.write("n2", "barrier", 1);
        assert_eq!(kv.read("n2", "y"), Some(199));
    }

    #[test]
    fn seq_kv_can_order_a_redundant_write_into_the_past() {
        let outcome = |seed| {
            let mut kv = SeededService::new("seq-kv", seed);
            kv.write("n1", "x", 1);
            while kv.cas("n2", 1, 2, false)["type"] != "cas_ok" {}
            kv.write("n1", "x", 1);
            (0..50)
                .map(|_| kv.read("n2", "x"))
                .fold(None, |_, value| value)
        };
        let outcomes: BTreeSet<_> = (0..20).map(outcome).collect();
        assert_eq!(outcomes, [Some(1), Some(2)].into());
    }

    #[test]
    fn lww_kv_loses_writes_and_then_converges() {
        let (mut winners, mut first_reads) = (BTreeSet::new(), BTreeSet::new());
        for seed in 0..50 {
            let mut kv = SeededService::new("lww-kv", seed);
            kv.write("n1", "x", 1);
            kv.write("n1", "x", 2);
            let reads: Vec<_> = (0..40).map(|_| kv.read("n1", "x")).collect();
            assert!(reads[20..].iter().all(|read| *read == reads[39]));
            first_reads.insert(reads[0]);
            winners.insert(reads[39]);
        }
        assert!(first_reads.contains(&None));
        assert_eq!(winners, [Some(1), Some(2)].into());
    }
}
