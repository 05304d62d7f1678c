//! The actions of each client, and the lowering of `maintenance` and `actions`.

use super::PendingWorkload;
use crate::plan::fault::{ActionMethod, ActionSpec};
use crate::plan::lower::{Lowerer, clip};
use crate::plan::workload::{WorkloadClient, WorkloadSpec};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;

/// The name that stands for the server's own check among the actions.
pub(super) const CHECK: &str = "check";
/// These interrupt the service, and would leave the load no time.
const RARE: [&str; 4] = ["change-members", "failover", "resync", "transfer-leader"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum ActionScope {
    /// It concerns the workload's own table or stream.
    Data,
    /// It concerns the whole server, so one of its workloads is enough.
    Server,
}

/// The name and scope of each action, and the number of servers that it needs.
const fn built_in(client: WorkloadClient) -> &'static [(&'static str, ActionScope, usize)] {
    use ActionScope::{Data, Server};
    match client {
        WorkloadClient::Adapter
        | WorkloadClient::Http
        | WorkloadClient::Kafka
        | WorkloadClient::S3 => &[],
        WorkloadClient::Etcd => &[
            ("compact", Server, 1),
            ("defragment", Server, 1),
            ("backup", Server, 1),
            ("transfer-leader", Server, 2),
            ("change-members", Server, 1),
            (CHECK, Server, 1),
        ],
        WorkloadClient::Postgres => &[
            ("checkpoint", Server, 1),
            ("backup", Server, 1),
            ("vacuum", Data, 1),
            ("rewrite-table", Data, 1),
            ("build-index", Data, 1),
            ("alter-table", Data, 1),
            (CHECK, Data, 1),
        ],
        WorkloadClient::Mysql => &[
            ("backup", Server, 1),
            ("flush-table", Data, 1),
            ("rewrite-table", Data, 1),
            ("build-index", Data, 1),
            ("alter-table", Data, 1),
            (CHECK, Data, 1),
        ],
        WorkloadClient::Redis => &[
            ("rewrite-log", Server, 1),
            ("snapshot", Server, 1),
            ("resync", Server, 2),
            ("failover", Server, 2),
            (CHECK, Server, 2),
        ],
        WorkloadClient::Zookeeper => &[
            ("close-session", Server, 1),
            ("change-members", Server, 3),
            (CHECK, Server, 1),
        ],
        WorkloadClient::Nats => &[
            ("delete-messages", Data, 1),
            ("backup", Data, 1),
            ("transfer-leader", Data, 2),
            ("change-members", Data, 3),
        ],
        WorkloadClient::Mongodb => &[
            ("checkpoint", Server, 1),
            ("backup", Server, 1),
            ("transfer-leader", Server, 2),
            ("change-members", Server, 3),
            ("compact", Data, 1),
            ("build-index", Data, 1),
            (CHECK, Data, 1),
        ],
    }
}

impl Lowerer<'_> {
    /// The names in `actions`, or else those that `maintenance` adds and that no `earlier` workload has.
    pub(super) fn workload_actions(
        &mut self,
        workload: &PendingWorkload<'_>,
        earlier: &[PendingWorkload<'_>],
    ) -> Vec<String> {
        let PendingWorkload {
            block,
            spec,
            servers,
            ..
        } = workload;
        if block.has("actions") {
            return self.listed_actions(block, spec, servers.len());
        }
        let is_taken = |name: &str| {
            let mut same = earlier
                .iter()
                .filter(|it| (it.spec.client, &it.servers) == (spec.client, servers));
            same.any(|other| other.actions.iter().any(|own| own == name))
        };
        // A stream with fewer copies than servers may have no other leader or member.
        let copies = spec
            .options
            .get("replicas")
            .and_then(|count| count.parse().ok());
        let wanted = built_in(spec.client).iter().filter(|(name, scope, least)| {
            spec.wide_data
                && *least <= copies.unwrap_or(servers.len())
                && (*scope == ActionScope::Data || !is_taken(name))
        });
        wanted.map(|(name, ..)| (*name).to_owned()).collect()
    }

    fn listed_actions(
        &mut self,
        block: &ScenarioBlock,
        spec: &WorkloadSpec,
        servers: usize,
    ) -> Vec<String> {
        let known = built_in(spec.client)
            .iter()
            .filter(|(.., least)| *least <= servers);
        let known = Vec::from_iter(known.map(|(name, ..)| *name));
        let is_custom = matches!(spec.client, WorkloadClient::Adapter | WorkloadClient::Http);
        for name in block.texts("actions") {
            if !is_custom && !known.contains(&&*name.value) {
                let what = format!("{} action", spec.client.name());
                self.report_undefined(&what, &name.value, name.span, &known, None);
            } else if name.value == "setup" || spec.generator.operations().contains(&&*name.value) {
                let title = format!("`{}` is an operation of the workload", clip(&name.value));
                let diag =
                    Diag::error(codes::DUPLICATE_NAME, title).label(name.span, "reserved name");
                self.push(diag.help("rename the action"));
            }
        }
        crate::plan::lower::sorted(block.texts("actions"))
    }

    /// Declares the actions of all workloads. A name that several have gets its workload's as a prefix.
    pub(super) fn declare_workload_actions(&mut self, workloads: &[PendingWorkload<'_>]) {
        for PendingWorkload {
            block,
            spec,
            actions,
            on,
            ..
        } in workloads
        {
            for request in actions.iter().filter(|name| *name != CHECK) {
                let name = match workloads
                    .iter()
                    .filter(|it| it.actions.contains(request))
                    .count()
                {
                    1 => request.clone(),
                    _ => format!("{}/{request}", spec.name),
                };
                let Some(on) = self.without_workload_node(on.clone(), block.span) else {
                    continue;
                };
                self.note_optional(block, &format!("action {name}"));
                let method = ActionMethod::Request {
                    workload: spec.name.clone(),
                    request: request.clone(),
                };
                self.declare_action(
                    name,
                    ActionSpec {
                        on,
                        method,
                        is_rare: RARE.contains(&&**request),
                    },
                    block.span,
                );
            }
        }
    }
}
