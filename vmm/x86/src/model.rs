//! The CPU model: the vendor, features and frequencies that the guest sees through CPUID and MSRs.

use serde::{Deserialize, Serialize};

/// The CPU that a guest sees. It is independent of the host CPU.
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
    /// The frequency of the time stamp counter in kHz, reported in leaves 15H and 16H.
    pub tsc_khz: u64,
    /// The frequency of the core crystal clock in Hz (leaf 15), which also drives the local APIC's
    /// timer.
    pub crystal_hz: u32,
    /// The number of vCPUs in the package (1 to 8).
    pub cpus: u32,
    /// Whether the CPU is x86-64-v3: AVX, AVX2, FMA, F16C, BMI1, BMI2, LZCNT and MOVBE, plus AES,
    /// PCLMULQDQ, SHA, ADX and RDPID. These are slow if the host lacks them; see
    /// [`CpuModel::missing`].
    #[serde(default)]
    pub avx2: bool,
    /// The I/O ports that user code may access without permission, if any.
    #[serde(default)]
    pub open_ports: Option<OpenPorts>,
}

/// I/O ports that code at any privilege level may access, regardless of IOPL and the TSS permission
/// bitmap. Like VMware's backdoor port, they let programs reach the VMM without kernel support.
/// Programs detect them with CPUID. VMCALL and VMMCALL, the hypercalls of other hypervisors, write
/// EAX to the first port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenPorts {
    /// The first port.
    pub from: u16,
    /// The number of ports.
    pub count: u16,
    /// The signature that CPUID leaf 4000_0000 returns in EBX, ECX and EDX; at most 12 bytes. The
    /// hypervisor bit of leaf 1 stays clear, so kernels do not read it.
    pub name: String,
}

impl OpenPorts {
    /// Whether all `size` ports starting at `port` are open.
    pub(crate) fn contains(&self, port: u16, size: u8) -> bool {
        let from = port.checked_sub(self.from);
        from.is_some_and(|from| u32::from(from) + u32::from(size) <= u32::from(self.count))
    }
}

impl Default for CpuModel {
    /// An Intel x86-64-v2 CPU at 3.0 GHz. Linux reads its frequencies from CPUID instead of
    /// calibrating them.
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
    /// The default model, upgraded to x86-64-v3. Its model number also implies AVX2, for programs
    /// such as OpenBLAS that dispatch on the model rather than on feature bits.
    pub fn v3() -> Self {
        Self {
            model: 0x3f,
            brand: "chaosrun x86-64-v3 virtual CPU".to_owned(),
            avx2: true,
            ..Self::default()
        }
    }

    /// The features of this model that the host lacks. If there are any, all x86-64-v3 instructions
    /// run in software. SHA is not listed, because only SHA falls back if the host lacks it; nor
    /// are ADX and RDPID, which need no host support.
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

    /// EAX, EBX, ECX and EDX of a CPUID leaf for the CPU with APIC ID `id` (Intel SDM vol. 2,
    /// CPUID). `osxsave` is the value of CR4.OSXSAVE.
    pub fn cpuid(&self, id: u32, leaf: u32, subleaf: u32, osxsave: bool) -> [u32; 4] {
        crate::cpuid::cpuid(self, id, leaf, subleaf, osxsave)
    }
}
