//! The system call at which a fault was injected, and the disk that a call uses.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::DiskSpec;
use chaosrun_outcome::outcome::TriggeringCall;
use chaosrun_outcome::outcome::event::InjectedFault;
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase};
use serde::{Deserialize, Serialize};

/// A trap that is armed this long before a call catches that call and no earlier one.
pub const ARM_AHEAD_NS: u64 = 50;

/// The call at which a fault was injected. It is stored in the fault's details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCall {
    /// The name of the calling node.
    pub node: String,
    /// The kind of call, as scenarios name it.
    pub syscall: String,
    /// Whether the fault came before, during or after the call.
    pub phase: CallPhase,
    /// The calling program.
    pub program: String,
    /// The file that the call uses.
    pub file: Option<String>,
    /// The port of its socket.
    pub port: Option<u16>,
    /// The ID of its call site.
    pub site: Option<u32>,
    /// The name of the request that it sends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The node to which it sends that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Set only by the minimizer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nth: Option<u64>,
    /// How long a partial write had been in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elapsed_ns: Option<u64>,
}

impl FaultCall {
    /// The call that is stored in a logged fault.
    pub fn of(fault: &InjectedFault) -> Option<Self> {
        Self::deserialize(fault.details.named.get("call")?).ok()
    }

    /// Whether this is a coverage edge, which only its `site` identifies.
    pub fn is_edge(&self) -> bool {
        self.syscall == CallKind::Edge.name()
    }

    /// What the call operates on, in the words of a signature.
    pub fn place(&self) -> String {
        match (&self.file, self.port) {
            (Some(file), _) => chaosrun_vmm::trace::file_role(file),
            (None, Some(port)) => format!("port {port}"),
            (None, None) if self.is_edge() => format!("an edge in {}", self.program),
            (None, None) => self.syscall.clone(),
        }
    }

    /// Stores the call in a logged fault.
    pub fn store_in(&self, fault: &mut InjectedFault) {
        fault
            .details
            .named
            .insert("call".to_owned(), serde_json::json!(self));
    }
}

/// The disk that the call's file is on. A call without a file, such as `sync`, is on all of them.
pub fn mounted_disk<'p>(plan: &'p Plan, event: &CallEvent) -> Option<&'p DiskSpec> {
    let has_file = |mount: &String| match event.call.file.as_deref() {
        Some(file) => std::path::Path::new(file).starts_with(mount),
        None => event.call.kind.is_sync(),
    };
    let mounted = plan.nodes[event.node]
        .disks
        .iter()
        .filter(|disk| disk.mount.as_ref().is_some_and(has_file));
    mounted.max_by_key(|disk| disk.mount.as_ref().map(String::len))
}

/// The node at the other end of the call's connection, if that is known.
pub fn peer_of(plan: &Plan, event: &CallEvent) -> Option<usize> {
    let address = event.traits.peer?;
    let mut nics = plan.nodes.iter().map(|node| node.nics.iter());
    nics.position(|mut own| own.any(|nic| nic.address.parse() == Ok(address)))
}

/// The system call at which a logged fault was injected, if any.
pub fn triggering_call(fault: &InjectedFault) -> Option<TriggeringCall> {
    let own = FaultCall::of(fault).filter(|call| !call.is_edge())?;
    let mut call = TriggeringCall::default();
    call.syscall = own.syscall;
    call.after = own.phase == CallPhase::After;
    call.program = own.program;
    call.file = own.file;
    call.port = own.port;
    Some(call)
}
