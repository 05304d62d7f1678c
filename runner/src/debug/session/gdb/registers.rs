//! The registers that gdb sees, and their target description ("i386 Features" in gdb's manual).

use std::sync::LazyLock;

use chaosrun_vmm::CpuState;
use gdbstub::arch::{Arch, Registers};
use gdbstub_arch::x86::reg::{X86_64CoreRegs, X86SegmentRegs};

/// The hardware register numbers, in gdb's order.
pub(super) const GDB_REGISTER_ORDER: [usize; 16] =
    [0, 3, 1, 2, 6, 7, 5, 4, 8, 9, 10, 11, 12, 13, 14, 15];
/// The serialized size of [`X86_64CoreRegs`].
const CORE_BYTES: usize = 0x218;

/// x86-64 Linux with AVX.
pub(super) enum GuestArch {}

impl Arch for GuestArch {
    type Usize = u64;
    type Registers = GdbRegisters;
    type RegId = ();
    type BreakpointKind = usize;

    fn target_description_xml() -> Option<&'static str> {
        static XML: LazyLock<String> = LazyLock::new(target_description);
        Some(&XML)
    }
}

fn target_description() -> String {
    let named = |names: &str, bits: u32, kind: &str| -> String {
        names
            .split(' ')
            .map(|name| format!("<reg name='{name}' bitsize='{bits}' type='{kind}'/>"))
            .collect()
    };
    let numbered = |pattern: &str, count: u32, bits: u32, kind: &str| -> String {
        (0..count)
            .map(|number| named(&pattern.replace('N', &number.to_string()), bits, kind))
            .collect()
    };
    let flags = "CF - PF - AF - ZF SF TF IF DF OF"
        .split(' ')
        .enumerate()
        .filter(|(_, name)| *name != "-");
    let flags: String = flags
        .map(|(bit, name)| format!("<field name='{name}' start='{bit}' end='{bit}'/>"))
        .collect();
    let core = [
        format!("<flags id='eflags' size='4'>{flags}</flags>"),
        named("rax rbx rcx rdx rsi rdi", 64, "int64"),
        named("rbp rsp", 64, "data_ptr"),
        named("r8 r9 r10 r11 r12 r13 r14 r15", 64, "int64"),
        named("rip", 64, "code_ptr"),
        named("eflags", 32, "eflags"),
        named("cs ss ds es fs gs", 32, "int32"),
        numbered("stN", 8, 80, "i387_ext"),
        named("fctrl fstat ftag fiseg fioff foseg fooff fop", 32, "int"),
    ];
    let (mut sse, mut views) = (
        String::new(),
        "<field name='uint128' type='uint128'/>".to_owned(),
    );
    let lanes = [
        (4, "ieee_single"),
        (2, "ieee_double"),
        (16, "int8"),
        (8, "int16"),
        (4, "int32"),
        (2, "int64"),
    ];
    for (count, kind) in lanes {
        let name = format!(
            "v{count}_{}",
            kind.trim_start_matches("ieee_").replace("single", "float")
        );
        sse += &format!("<vector id='{name}' type='{kind}' count='{count}'/>");
        views += &format!("<field name='{name}' type='{name}'/>");
    }
    sse += &format!("<union id='vec128'>{views}</union>");
    let features = [
        ("core", core.concat()),
        (
            "sse",
            sse + &numbered("xmmN", 16, 128, "vec128") + &named("mxcsr", 32, "int"),
        ),
        ("avx", numbered("ymmNh", 16, 128, "uint128")),
        // Without this feature, gdb supports neither shared libraries nor thread-local variables.
        ("linux", named("orig_rax", 64, "int")),
        ("segments", named("fs_base gs_base", 64, "int")),
    ];
    let features = features
        .map(|(name, body)| format!("<feature name='org.gnu.gdb.i386.{name}'>{body}</feature>"));
    format!(
        "<target version='1.0'><architecture>i386:x86-64</architecture>{}</target>",
        features.concat()
    )
}

#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct GdbRegisters {
    core: X86_64CoreRegs,
    ymm_high: [[u64; 2]; 16],
    /// The bases of FS and GS, which are read-only.
    bases: [u64; 2],
}

impl GdbRegisters {
    pub fn of(cpu: &CpuState) -> Self {
        let [es, cs, ss, ds, fs, gs] = cpu.segments.map(|segment| u32::from(segment.selector));
        let core = X86_64CoreRegs {
            regs: GDB_REGISTER_ORDER.map(|register| cpu.gpr[register]),
            rip: cpu.rip,
            eflags: cpu.rflags as u32,
            segments: X86SegmentRegs {
                cs,
                ss,
                ds,
                es,
                fs,
                gs,
            },
            xmm: cpu
                .xmm
                .map(|[low, high]| u128::from(high) << 64 | u128::from(low)),
            mxcsr: cpu.mxcsr,
            ..Default::default()
        };
        Self {
            core,
            ymm_high: cpu.ymm_high,
            bases: [cpu.segments[4].base, cpu.segments[5].base],
        }
    }

    /// Copies the registers that gdb may change.
    pub fn apply_to(&self, cpu: &mut CpuState) {
        for (register, value) in GDB_REGISTER_ORDER.into_iter().zip(self.core.regs) {
            cpu.gpr[register] = value;
        }
        (cpu.rip, cpu.rflags) = (self.core.rip, self.core.eflags.into());
        cpu.xmm = self
            .core
            .xmm
            .map(|value| [value as u64, (value >> 64) as u64]);
        (cpu.ymm_high, cpu.mxcsr) = (self.ymm_high, self.core.mxcsr);
    }
}

impl Registers for GdbRegisters {
    type ProgramCounter = u64;

    fn pc(&self) -> u64 {
        self.core.rip
    }

    fn gdb_serialize(&self, mut write_byte: impl FnMut(Option<u8>)) {
        self.core.gdb_serialize(&mut write_byte);
        // An `orig_rax` of -1 means that no system call is to be restarted.
        let words = self
            .ymm_high
            .as_flattened()
            .iter()
            .chain(&[u64::MAX])
            .chain(&self.bases);
        words
            .flat_map(|word| word.to_le_bytes())
            .map(Some)
            .for_each(write_byte);
    }

    fn gdb_deserialize(&mut self, bytes: &[u8]) -> Result<(), ()> {
        self.core.gdb_deserialize(bytes)?;
        for (word, bytes) in self
            .ymm_high
            .as_flattened_mut()
            .iter_mut()
            .zip(bytes[CORE_BYTES..].as_chunks().0)
        {
            *word = u64::from_le_bytes(*bytes);
        }
        Ok(())
    }
}
