//! Renders logged faults in the syntax of a scenario, with the system calls at which they were injected.

use chaosrun_faults::FaultCall;
use chaosrun_vmm::trace::CallPhase;

use crate::kdl_writer::{self, NodeBuilder};
use crate::outcome::event::InjectedFault;

/// The call of a logged fault, with a role in place of the node if the fault has one in its place.
pub fn scenario_call(fault: &InjectedFault) -> Option<FaultCall> {
    let mut call = FaultCall::of(fault)?;
    if let Some(role) = kdl_writer::role_selector(fault)
        && fault.subject() == Some(&call.node)
    {
        call.node = role;
    }
    Some(call)
}

/// The trigger that waits for such a call.
pub fn call_trigger(call: &FaultCall) -> NodeBuilder {
    let (name, flush) = match call.phase {
        CallPhase::Before => ("before", None),
        CallPhase::Flush(flush) => ("before", Some(flush)),
        CallPhase::After => ("after", None),
    };
    let (syscall, edge, site) = match call.is_edge() {
        true => (None, call.site, None),
        false => (Some(call.syscall.as_str()), None, call.site),
    };
    NodeBuilder::new(name)
        .prop("syscall", syscall)
        .prop("edge", edge)
        .prop("on", call.node.as_str())
        .prop("program", glob::Pattern::escape(&call.program))
        .prop("file", call.file.as_deref().map(glob::Pattern::escape))
        .prop("port", call.port)
        .prop("flush", flush)
        .prop("site", site)
        .prop("nth", call.nth)
}

/// Renders a logged fault as one line of a KDL scenario, inside its trigger if that was a system call.
#[must_use]
pub fn fault_to_kdl(fault: &InjectedFault) -> String {
    let node = kdl_writer::fault(fault);
    let Some(mut call) = scenario_call(fault) else {
        return node.to_string();
    };
    if !call.is_edge() {
        call.site = None;
    }
    call_trigger(&call).child(node).inline().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_reads_like_a_line_of_a_scenario() {
        let kill = InjectedFault::new("kill", "node", &["n1"]).with("restart-after", "500ms");
        assert_eq!(fault_to_kdl(&kill), r#"kill "n1" restart-after="500ms""#);
        let loss = InjectedFault::new("loss", "network", &["n1", "n2"]).with("chance", "5%");
        assert_eq!(fault_to_kdl(&loss), r#"loss from="n1,n2" chance="5%""#);
        let sides = serde_json::json!([["n1"], ["n2", "n3"]]);
        let cut = InjectedFault::new("partition", "network", &["n1", "n2", "n3"])
            .lasting(3_000_000_000)
            .with("sides", sides)
            .with("one_way", true);
        assert_eq!(
            fault_to_kdl(&cut),
            r#"partition one-way=#true for="3s" { side "n1"; side "n2" "n3" }"#
        );
    }
}
