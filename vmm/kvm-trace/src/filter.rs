//! The kinds of events, and the selection of events by kind, thread and cause.

use crate::KvmEvent;

/// The tracepoints of vCPUs, without their `kvm_` prefix.
const VCPU_KINDS: &[&str] = &[
    "entry",
    "exit",
    "userspace_exit",
    "pio",
    "mmio",
    "fast_mmio",
    "msr",
    "cr",
    "cpuid",
    "hypercall",
    "page_fault",
    "inj_virq",
    "inj_exception",
];

/// The tracepoints of KVM's own interrupt controllers, which [`IRQCHIP`] selects together.
const IRQCHIP_KINDS: &[&str] = &[
    "set_irq",
    "pic_set_irq",
    "ioapic_set_irq",
    "msi_set_irq",
    "ack_irq",
    "eoi",
    "apic",
    "apic_ipi",
    "apic_accept_irq",
];
const IRQCHIP: &str = "irqchip";

pub(crate) fn all_kinds() -> impl Iterator<Item = &'static str> {
    VCPU_KINDS.iter().chain(IRQCHIP_KINDS).copied()
}

/// The names that a [`KvmKindFilter`] accepts.
pub fn kind_names() -> impl Iterator<Item = &'static str> {
    all_kinds().chain([IRQCHIP])
}

/// A selection of kinds by their [names](kind_names).
#[derive(Debug, Clone, Default)]
pub struct KvmKindFilter {
    /// The selected kinds; all of them if this is empty.
    pub include: Vec<String>,
    /// The kinds to leave out.
    pub exclude: Vec<String>,
}

impl KvmKindFilter {
    pub(crate) fn selects(&self, kind: &str) -> bool {
        let covers =
            |name: &String| name == kind || (name == IRQCHIP && IRQCHIP_KINDS.contains(&kind));
        (self.include.is_empty() || self.include.iter().any(covers))
            && !self.exclude.iter().any(covers)
    }

    /// The first included name that covers none of the `available` kinds.
    pub(crate) fn first_missing(&self, available: &[&str]) -> Option<&str> {
        let mut names = self
            .include
            .iter()
            .map(String::as_str)
            .filter(|name| self.selects(name));
        names.find(|name| match *name {
            IRQCHIP => !IRQCHIP_KINDS.iter().any(|kind| available.contains(kind)),
            _ => !available.contains(name),
        })
    }
}

/// A selection of the events in a trace.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct KvmEventFilter {
    /// The selected kinds.
    pub kinds: KvmKindFilter,
    /// The only selected thread.
    pub thread: Option<u32>,
    /// Whether to leave out events that depend on the host's interrupts, signals and paging.
    pub ignore_host_exits: bool,
}

impl KvmEventFilter {
    pub(crate) fn selects(&self, event: &KvmEvent) -> bool {
        self.kinds.selects(&event.kind.name)
            && self.thread.is_none_or(|thread| thread == event.thread)
            && !(self.ignore_host_exits && depends_on_host(event))
    }
}

/// Whether the event can occur in one run of a deterministic guest and not in another.
pub(crate) fn depends_on_host(event: &KvmEvent) -> bool {
    const KVM_EXIT_IRQ_WINDOW_OPEN: u64 = 7;
    const KVM_EXIT_DIRTY_RING_FULL: u64 = 31;
    match event.kind.name.as_str() {
        // Every host exit adds an entry. A page fault that the guest sees is also an `inj_exception`.
        "entry" | "page_fault" => true,
        "exit" => is_host_exit(event),
        "userspace_exit" => match event.errno() {
            Some(errno) => [libc::EINTR, libc::EAGAIN].contains(&errno),
            // A host that emulates the guest's kernel sees an open window only when something interrupts it.
            None => matches!(
                event.value("reason"),
                Some(KVM_EXIT_IRQ_WINDOW_OPEN | KVM_EXIT_DIRTY_RING_FULL)
            ),
        },
        _ => event.value("reinjected") == Some(1),
    }
}

/// The exit reasons are those of Linux's `asm/vmx.h` and `asm/svm.h`. MMIO also causes nested page faults,
/// but has an event of its own.
fn is_host_exit(exit: &KvmEvent) -> bool {
    const VMX: u64 = 1;
    const SVM: u64 = 2;
    const NMI: u64 = 2;
    const PAGE_FAULT: u64 = 14;
    let (Some(isa), Some(reason)) = (exit.value("isa"), exit.value("exit_reason")) else {
        return false;
    };
    let vector = exit.value("intr_info").map(|info| info & 0xff);
    match (isa, reason) {
        (VMX, 0) => matches!(vector, Some(NMI | PAGE_FAULT)),
        // Interrupt, pause loop, EPT violation and misconfiguration, preemption timer, PML full, notify.
        (VMX, 1 | 40 | 48 | 49 | 52 | 62 | 75) => true,
        // Page fault, interrupt, NMI, SMI, pause loop, nested page fault.
        (SVM, 0x4e | 0x60..=0x62 | 0x77 | 0x400) => true,
        _ => false,
    }
}
