//! Which nodes are replicas. Other nodes have different jobs, and a system need not survive the faults of one
//! on the other.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::model::{NodeSpec, Plan};

impl Plan {
    /// For each node, the index of the first that has the same programs, mounts, networks, roles and tags.
    /// Numbers and the names of nodes may differ, as in `--id 2 --peers db1,db3`.
    #[must_use]
    pub fn replica_groups(&self) -> Vec<usize> {
        let mut names = Vec::from_iter(self.nodes.iter().map(|node| node.name.as_str()));
        names.sort_by_key(|name| Reverse(name.len()));
        let general = |text: String| {
            let nameless = names.iter().fold(text, |text, name| text.replace(name, ""));
            nameless.replace(char::is_numeric, "")
        };
        let guests = self.guests.iter();
        let guests =
            BTreeMap::from_iter(guests.map(|(name, spec)| (name, general(format!("{spec:?}")))));
        let duties = |node: &NodeSpec| {
            let processes = node.workloads.iter().map(|process| {
                let settings = general(format!("{:?}", (&process.args, &process.env)));
                (guests.get(&process.guest), settings)
            });
            let mounts = Vec::from_iter(
                node.disks
                    .iter()
                    .map(|disk| disk.mount.clone().map(general)),
            );
            let networks = Vec::from_iter(node.nics.iter().map(|nic| nic.network.clone()));
            (
                Vec::from_iter(processes),
                mounts,
                networks,
                node.roles.clone(),
                node.tags.clone(),
            )
        };
        let mut first = BTreeMap::new();
        let nodes = self.nodes.iter().enumerate();
        nodes
            .map(|(index, node)| *first.entry(duties(node)).or_insert(index))
            .collect()
    }
}
