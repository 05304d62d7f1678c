//! The exact engine: runs vCPUs on the software CPU of `chaosrun-x86` (interpreter and JIT), which
//! counts instructions exactly.

use chaosrun_protocol::port::{PORT, PORT_COUNT, SIGNATURE};
use chaosrun_x86::{
    ActivityState, Bus, CodeCache, CodeStore, Cpu, CpuExit, CpuMemory, CpuModel, CpuState,
    OpenPorts, WatchSet,
};

use super::{Engine, EngineError, PreemptionPoint, VcpuSnapshot};
use crate::panic_context::PanicContext;
use crate::ram::WarmCaches;

/// The component of XCR0 for the upper halves of the YMM registers.
const XCR0_AVX: u64 = 1 << 2;
const NO_AVX: EngineError = EngineError::Lacks {
    engine: "exact",
    feature: "AVX with the x86-64-v2 CPU model",
};

/// The exact engine: one software CPU per vCPU.
pub(super) struct ExactEngine {
    cpus: Vec<Cpu>,
    /// Decoded and JIT-compiled guest code. A cache, not machine state.
    code: CodeCache,
}

impl ExactEngine {
    /// Creates the vCPUs. The JIT compiles a block into `store` after `compile_after` executions.
    pub(super) fn new(model: &CpuModel, store: &CodeStore, compile_after: u8) -> Self {
        let model = with_open_ports(model);
        let mut cpus: Vec<Cpu> = (0..model.cpus)
            .map(|id| Cpu::new(id, model.clone()))
            .collect();
        cpus.iter_mut().skip(1).for_each(Cpu::init);
        let mut code = CodeCache::new();
        code.compile_after(compile_after);
        code.share(store);
        Self { cpus, code }
    }

    /// Like [`Self::new`], but reuses the caches of a dropped engine; `None` if its model or JIT
    /// threshold differs. The caller must restore the vCPU state.
    pub(super) fn from_warm_caches(
        caches: WarmCaches,
        model: &CpuModel,
        store: &CodeStore,
        compile_after: u8,
    ) -> Option<Self> {
        let WarmCaches { mut code, cpus } = caches;
        let cpus: Vec<Cpu> = *cpus.downcast().ok()?;
        let is_alike = *cpus.first()?.model() == with_open_ports(model)
            && code.compiles_after() == compile_after;
        is_alike.then(|| {
            code.share(store);
            Self { cpus, code }
        })
    }

    fn cpu(&self, vcpu: u32) -> &Cpu {
        &self.cpus[vcpu as usize]
    }

    fn cpu_mut(&mut self, vcpu: u32) -> &mut Cpu {
        &mut self.cpus[vcpu as usize]
    }
}

fn with_open_ports(model: &CpuModel) -> CpuModel {
    CpuModel {
        open_ports: Some(OpenPorts {
            from: PORT,
            count: PORT_COUNT,
            name: SIGNATURE.to_owned(),
        }),
        ..model.clone()
    }
}

impl Engine for ExactEngine {
    fn name(&self) -> &'static str {
        "exact"
    }

    fn vcpus(&self) -> u32 {
        self.cpus.len() as u32
    }

    fn run(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        budget: u64,
    ) -> Result<CpuExit, EngineError> {
        let describe = |cpu: &&mut Cpu| format!("vCPU {vcpu}: {:#x?}", cpu.state());
        let cpu = PanicContext::new(&mut self.cpus[vcpu as usize], describe);
        Ok(cpu.value.run(memory, &mut self.code, bus, budget))
    }

    fn interruptible(&self, vcpu: u32) -> bool {
        self.cpu(vcpu).interruptible()
    }

    fn nmi_acceptable(&self, vcpu: u32) -> bool {
        self.cpu(vcpu).nmi_acceptable()
    }

    fn request_interrupt_window(&mut self, vcpu: u32, wanted: bool) {
        self.cpu_mut(vcpu).request_interrupt_window(wanted);
    }

    fn inject_interrupt(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        vector: u8,
    ) -> Result<Option<CpuExit>, EngineError> {
        Ok(self.cpu_mut(vcpu).inject_interrupt(memory, bus, vector))
    }

    fn inject_nmi(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
    ) -> Result<Option<CpuExit>, EngineError> {
        Ok(self.cpu_mut(vcpu).inject_nmi(memory, bus))
    }

    fn init(&mut self, vcpu: u32) -> Result<(), EngineError> {
        self.cpu_mut(vcpu).init();
        Ok(())
    }

    fn sipi(&mut self, vcpu: u32, vector: u8) -> Result<(), EngineError> {
        self.cpu_mut(vcpu).sipi(vector);
        Ok(())
    }

    fn retired(&self, vcpu: u32) -> u64 {
        self.cpu(vcpu).retired()
    }

    fn activity(&self, vcpu: u32) -> ActivityState {
        self.cpu(vcpu).activity()
    }

    fn state(&self, vcpu: u32) -> Result<CpuState, EngineError> {
        Ok(self.cpu(vcpu).state())
    }

    fn set_state(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError> {
        let uses_avx = state.xcr0 & XCR0_AVX != 0 || state.ymm_high != [[0; 2]; 16];
        if uses_avx && !self.cpu(vcpu).model().avx2 {
            return Err(NO_AVX);
        }
        self.cpu_mut(vcpu).set_state(state);
        Ok(())
    }

    fn save(&self, vcpu: u32) -> Result<VcpuSnapshot, EngineError> {
        Ok(VcpuSnapshot::Exact(Box::new(self.cpu(vcpu).save())))
    }

    fn restore(&mut self, vcpu: u32, saved: &VcpuSnapshot) -> Result<(), EngineError> {
        self.code.note_restore();
        match saved {
            VcpuSnapshot::Exact(saved) => {
                self.cpu_mut(vcpu).restore(saved);
                Ok(())
            }
            VcpuSnapshot::Architectural(state) => {
                self.set_state(vcpu, state)?;
                self.request_interrupt_window(vcpu, false);
                Ok(())
            }
        }
    }

    fn watch(&mut self, vcpu: u32, watched: &WatchSet) -> Result<(), EngineError> {
        self.cpu_mut(vcpu).watch(watched);
        Ok(())
    }

    fn pause_at(&mut self, vcpu: u32, wanted: Option<PreemptionPoint>) {
        self.cpu_mut(vcpu)
            .pause_at_atomics(wanted == Some(PreemptionPoint::Synchronization));
        if wanted == Some(PreemptionPoint::SharedStore)
            && let (before, [own, after @ ..]) = self.cpus.split_at_mut(vcpu as usize)
        {
            own.pause_at_stores(before.iter().chain(&*after));
        }
    }

    fn pause_at_shared_access(&mut self, vcpu: u32) {
        if let (before, [own, after @ ..]) = self.cpus.split_at_mut(vcpu as usize) {
            own.pause_at_shared_accesses(before.iter().chain(&*after));
        }
    }

    fn edit_registers(&mut self, vcpu: u32, edit: &mut dyn FnMut(&mut [u64; 16], &mut u64)) {
        self.cpu_mut(vcpu).edit_registers(edit);
    }

    fn watch_edges(&mut self, edges: &[u32]) {
        self.code.watch_edges(edges);
    }

    fn guard_stores(&mut self, vcpu: u32, ranges: Vec<std::ops::Range<u64>>) {
        self.cpu_mut(vcpu).guard_stores(ranges);
    }

    fn halt(&mut self, vcpu: u32) {
        self.cpu_mut(vcpu).halt();
    }

    fn cover(&mut self, vcpu: u32, counts: bool) {
        self.cpu_mut(vcpu).set_coverage_enabled(counts);
    }

    fn glance(&mut self, vcpu: u32, addresses: &[u64]) {
        self.cpu_mut(vcpu).track_writes(addresses);
    }

    fn glimpsed(&mut self, vcpu: u32) -> bool {
        self.cpu_mut(vcpu).take_tracked_write()
    }

    fn hash_into(&self, vcpu: u32, sink: &mut dyn FnMut(&[u8])) -> Result<(), EngineError> {
        self.cpu(vcpu).hash_into(sink);
        Ok(())
    }

    fn bequeath(&mut self) -> Option<WarmCaches> {
        Some(WarmCaches {
            code: std::mem::take(&mut self.code),
            cpus: Box::new(std::mem::take(&mut self.cpus)),
        })
    }

    fn collect_dirty(&mut self, _memory: &mut CpuMemory) -> Result<(), EngineError> {
        // Every store of the software CPU goes through `CpuMemory`, which marks the page itself.
        Ok(())
    }
}
