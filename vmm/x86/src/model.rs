//! The identity of the processor: what CPUID and the identification registers say.

use serde::{Deserialize, Serialize};

/// The processor that a guest finds. It does not depend on the host's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuModel {
    /// The twelve-character vendor string of CPUID leaf 0.
    pub vendor: String,
    /// Display family.
    pub family: u16,
    /// Display model.
    pub model: u8,
    /// Stepping.
    pub stepping: u8,
    /// The brand string of leaves 8000_0002 to 8000_0004, at most 47 bytes.
    pub brand: String,
    /// The frequency of the time stamp counter in kHz, told by leaves 15 and 16.
    pub tsc_khz: u64,
    /// The frequency of the core crystal clock in Hz (leaf 15), which also drives the local APIC's
    /// timer.
    pub crystal_hz: u32,
    /// The number of logical processors in the package (1 to 8).
    pub cpus: u32,
    /// Whether it is an x86-64-v3 processor: AVX and AVX2, FMA, F16C, BMI1 and BMI2, LZCNT and MOVBE, and
    /// AES, PCLMULQDQ, SHA, ADX and RDPID as well. They are slow where the host lacks them: see
    /// [`CpuModel::missing`].
    #[serde(default)]
    pub avx2: bool,
    /// Ports that programs may use without being allowed to, if there are any.
    #[serde(default)]
    pub open_ports: Option<OpenPorts>,
}

/// I/O ports that programs of any privilege level may access, whatever IOPL and the permission bitmap of the
/// task state segment say: a way to whoever runs the machine that no kernel has to open, like the "backdoor
/// port" of VMware's machines. Programs find out by CPUID. VMCALL and VMMCALL, which programs know from other
/// hypervisors, write EAX to the first port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenPorts {
    /// The first port.
    pub from: u16,
    /// How many there are.
    pub count: u16,
    /// What CPUID leaf 4000_0000 has in EBX, ECX and EDX, at most 12 bytes. The hypervisor bit of leaf 1
    /// stays clear, so that kernels don't look there.
    pub name: String,
}

impl OpenPorts {
    /// Whether all `size` ports from `port` on are among them.
    pub(crate) fn contains(&self, port: u16, size: u8) -> bool {
        let from = port.checked_sub(self.from);
        from.is_some_and(|from| u32::from(from) + u32::from(size) <= u32::from(self.count))
    }
}

impl Default for CpuModel {
    /// An Intel x86-64-v2 processor at 3.0 GHz whose frequencies Linux reads instead of measuring.
    fn default() -> Self {
        Self {
            vendor: "GenuineIntel".to_owned(),
            family: 6,
            model: 0x2c,
            stepping: 2,
            brand: "chaosrun x86-64-v2 virtual CPU".to_owned(),
            tsc_khz: 3_000_000,
            crystal_hz: 25_000_000,
            cpus: 1,
            avx2: false,
            open_ports: None,
        }
    }
}

impl CpuModel {
    /// An Intel x86-64-v3 processor that is the same otherwise. Programs that go by the model and not by
    /// what the processor has, as OpenBLAS does, take it for one with AVX2.
    pub fn v3() -> Self {
        Self {
            model: 0x3f,
            brand: "chaosrun x86-64-v3 virtual CPU".to_owned(),
            avx2: true,
            ..Self::default()
        }
    }

    /// What this processor has and the host does not. If that is anything, all of it is computed in software.
    /// SHA is not counted, since only it is then; nor are ADX and RDPID, which need nothing of the host.
    pub fn missing(&self) -> Vec<&'static str> {
        macro_rules! lacks {
            ($($feature:tt)*) => {
                [$(($feature, std::arch::is_x86_feature_detected!($feature))),*]
            };
        }
        let host =
            lacks!("avx" "avx2" "fma" "f16c" "bmi1" "bmi2" "lzcnt" "movbe" "aes" "pclmulqdq");
        let wanted = host.into_iter().filter(|_| self.avx2);
        wanted
            .filter(|(_, has)| !has)
            .map(|(name, _)| name)
            .collect()
    }

    /// EAX, EBX, ECX and EDX of a CPUID leaf for the processor with APIC ID `id` (Intel SDM vol. 2,
    /// CPUID). `osxsave` is what CR4.OSXSAVE says.
    pub fn cpuid(&self, id: u32, leaf: u32, subleaf: u32, osxsave: bool) -> [u32; 4] {
        crate::cpuid::cpuid(self, id, leaf, subleaf, osxsave)
    }
}
