//! What each client supports, and the lowering of its options and request templates.

use std::collections::BTreeMap;

use crate::plan::lower::{Lowerer, clip};
use crate::plan::workload::{HttpTemplate, WorkloadClient, WorkloadGenerator, WorkloadSpec};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::suggest::one_of;
use crate::scenario::vocab::{CLIENT_GENERATORS, LATER_OPTIONS};

/// The names of the built-in clients, with their aliases.
pub(super) const CLIENTS: &[&str] = &[
    "postgres",
    "mysql",
    "redis",
    "etcd",
    "zookeeper",
    "nats",
    "kafka",
    "mongodb",
    "s3",
    "http",
    "postgresql",
    "mariadb",
    "valkey",
];

/// An option's name, its default, and its allowed values unless any text is allowed.
type ClientOption = (&'static str, &'static str, &'static [&'static str]);

pub(super) struct ClientSupport {
    pub port: u16,
    pub generators: &'static [&'static str],
    options: &'static [ClientOption],
}

const SQL_GENERATORS: &[&str] = &[
    "register",
    "cas-register",
    "set",
    "counter",
    "bank",
    "list-append",
    "rw-register",
    "queue",
    "unique-ids",
];
const REDIS_GENERATORS: &[&str] = &[
    "register",
    "cas-register",
    "set",
    "counter",
    "list-append",
    "rw-register",
    "queue",
    "log",
    "unique-ids",
    "lock",
];
const ETCD_GENERATORS: &[&str] = &[
    "register",
    "cas-register",
    "set",
    "log",
    "unique-ids",
    "lock",
];
const MONGODB_GENERATORS: &[&str] = &[
    "register",
    "cas-register",
    "set",
    "counter",
    "list-append",
    "rw-register",
];

const USER: ClientOption = ("user", "", &[]);
const PASSWORD: ClientOption = ("password", "", &[]);
const SESSION: ClientOption = ("session", "", &[]);
const DATABASE: ClientOption = ("database", "chaosrun", &[]);
const READS: ClientOption = ("reads", "linearizable", &["linearizable", "local"]);
const WAIT: ClientOption = ("wait", "0", &["0", "1", "2", "3", "4", "5", "6"]);
const WAIT_AOF: ClientOption = ("wait-aof", "", &["true", "false"]);
const REPLICAS: ClientOption = ("replicas", "", &["1", "2", "3", "4", "5"]);
const STORAGE: ClientOption = ("storage", "file", &["file", "memory"]);
const CLUSTER_REPLICAS: ClientOption = ("cluster-replicas", "", &["0", "1", "2"]);
const TLS: ClientOption = ("tls", "", &["true", "false"]);
const IDENTITY: ClientOption = ("identity", "", &[]);
/// The options of every built-in client.
const SHARED_OPTIONS: [ClientOption; 2] = [TLS, IDENTITY];

pub(super) fn support(client: WorkloadClient) -> ClientSupport {
    let (port, generators, options): (_, &[&str], &[ClientOption]) = match client {
        WorkloadClient::Adapter => (7100, CLIENT_GENERATORS, &[]),
        WorkloadClient::Http => (80, CLIENT_GENERATORS, &[]),
        WorkloadClient::Postgres => (
            5432,
            SQL_GENERATORS,
            &[
                ("user", "postgres", &[]),
                PASSWORD,
                ("database", "postgres", &[]),
                SESSION,
            ],
        ),
        WorkloadClient::Mysql => (
            3306,
            SQL_GENERATORS,
            &[("user", "root", &[]), PASSWORD, DATABASE, SESSION],
        ),
        WorkloadClient::Redis => (
            6379,
            REDIS_GENERATORS,
            &[
                ("user", "default", &[]),
                PASSWORD,
                WAIT,
                WAIT_AOF,
                CLUSTER_REPLICAS,
            ],
        ),
        WorkloadClient::Etcd => (2379, ETCD_GENERATORS, &[USER, PASSWORD, READS]),
        WorkloadClient::Zookeeper => (
            2181,
            &["register", "cas-register", "set", "unique-ids", "lock"],
            &[READS],
        ),
        WorkloadClient::Nats => (4222, &["log"], &[USER, PASSWORD, REPLICAS, STORAGE]),
        WorkloadClient::Kafka => (
            9092,
            &["log", "queue"],
            &[REPLICAS, ("acks", "all", &["all", "1"])],
        ),
        WorkloadClient::Mongodb => (
            27017,
            MONGODB_GENERATORS,
            &[
                USER,
                PASSWORD,
                DATABASE,
                READS,
                ("w", "majority", &["majority", "1"]),
            ],
        ),
        WorkloadClient::S3 => (
            9000,
            &["register", "set"],
            &[
                USER,
                PASSWORD,
                ("bucket", "chaosrun", &[]),
                ("region", "us-east-1", &[]),
            ],
        ),
    };
    ClientSupport {
        port,
        generators,
        options,
    }
}

impl Lowerer<'_> {
    /// Returns all options of a client: the block's, and the defaults for the rest.
    pub(super) fn client_options(
        &mut self,
        block: &ScenarioBlock,
        client: WorkloadClient,
    ) -> BTreeMap<String, String> {
        let known = [support(client).options, &SHARED_OPTIONS].concat();
        // Plans have a later option only if it is written, so that released ones keep their hashes.
        let defaults = known
            .iter()
            .filter(|(name, ..)| LATER_OPTIONS.iter().all(|(later, _)| later != name))
            .map(|&(name, default, _)| (name.to_owned(), default.to_owned()));
        let mut options: BTreeMap<_, _> = defaults.collect();
        for (name, value) in block.map("options") {
            match known.iter().find(|(known, ..)| *known == name.value) {
                None => {
                    let names: Vec<&str> = known.iter().map(|(name, ..)| *name).collect();
                    let what = format!("{} option", client.name());
                    self.report_undefined(&what, &name.value, name.span, &names, None);
                }
                Some((_, _, allowed)) if !allowed.is_empty() && !allowed.contains(&&*value) => {
                    let title = format!("the option `{}` can't be `{}`", name.value, clip(&value));
                    let diag =
                        Diag::error(codes::NOT_ONE_OF, title).label(name.span, "invalid value");
                    self.push(diag.help(format!("expected {}", one_of(allowed.iter().copied()))));
                }
                Some(_) => _ = options.insert(name.value, value),
            }
        }
        options
    }

    /// Checks that a client certificate is used, and that the workload has its file.
    pub(super) fn check_identity(&mut self, block: &ScenarioBlock, spec: &WorkloadSpec) {
        let Some(path) = spec.options.get("identity") else {
            return;
        };
        let has_file = block
            .blocks("file")
            .any(|file| file.text("path") == Some(path));
        let (title, help) = if !spec.uses_tls() {
            (
                "`identity` needs TLS",
                "add the option `tls=\"true\"`".to_owned(),
            )
        } else if !has_file {
            (
                "the workload has no file for its `identity`",
                format!("add `file \"{}\" from=\"client.pem\"`", clip(path)),
            )
        } else {
            return;
        };
        let diag = Diag::error(codes::MISSING_KEY, title)
            .label(block.span_of("options"), "in these options");
        self.push(diag.help(help));
    }

    /// Lowers the `request` blocks, which must cover the generator's operations.
    pub(super) fn http_templates(
        &mut self,
        block: &ScenarioBlock,
        generator: WorkloadGenerator,
    ) -> BTreeMap<String, HttpTemplate> {
        let actions = block.texts("actions");
        let actions = actions.iter().map(|name| &*name.value);
        let needed = &Vec::from_iter(generator.operations().iter().copied().chain(actions));
        let mut templates = BTreeMap::new();
        for request in block.blocks("request") {
            let Some(name) = &request.name else { continue };
            if name.value != "setup" && !needed.contains(&&*name.value) {
                self.report_undefined("operation", &name.value, name.span, needed, None);
            }
            templates.insert(name.value.clone(), self.http_template(request));
        }
        if let Some(missing) = needed.iter().find(|name| !templates.contains_key(**name)) {
            let title = format!("the `http` client has no template for the operation `{missing}`");
            let diag =
                Diag::error(codes::MISSING_KEY, title).label(block.span, "missing a `request`");
            self.push(diag.help(format!(
                "add `request \"{missing}\" method=\"POST\" path=\"/{{key}}\"`"
            )));
        }
        templates
    }

    fn http_template(&mut self, request: &ScenarioBlock) -> HttpTemplate {
        let text = |key| request.text(key).unwrap_or_default().to_owned();
        let headers = request.map("headers").into_iter();
        let template = HttpTemplate {
            method: text("method").to_ascii_uppercase(),
            path: text("path"),
            headers: headers.map(|(name, value)| (name.value, value)).collect(),
            body: text("body"),
            result: text("result"),
            fail: request.ints("fail"),
            error: text("error"),
        };
        let HttpTemplate {
            method,
            path,
            result,
            error,
            ..
        } = &template;
        let is_word = !method.is_empty() && method.bytes().all(|byte| byte.is_ascii_uppercase());
        for (key, is_valid, rule, example) in [
            ("method", is_word, "be one word", "POST"),
            ("path", path.starts_with('/'), "start with `/`", "/kv/{key}"),
            (
                "result",
                result.is_empty() || result.starts_with('/'),
                "start with `/`",
                "/value",
            ),
            (
                "error",
                error.is_empty() || error.starts_with('/'),
                "start with `/`",
                "/error",
            ),
        ] {
            if !is_valid {
                let diag = Diag::error(codes::BAD_VALUE, format!("`{key}` must {rule}"))
                    .label(request.span_of(key), "invalid value");
                self.push(diag.help(format!("e.g. `{key}=\"{example}\"`")));
            }
        }
        template
    }
}
