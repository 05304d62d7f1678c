//! A tiny guest kernel, and an assembler for the programs that it runs.

use chaosrun_protocol::port::{Header, Op, PORT};
use chaosrun_vmm::ActivityState;
use chaosrun_vmm::machine::Machine;
use chaosrun_vmm::ram::map::{BOOT_PAGE_TABLES, HIGH_MEMORY};
use serde::{Deserialize, Serialize};

const KERNEL: u32 = HIGH_MEMORY as u32;
const FAULT_HANDLER: u32 = KERNEL + 0x800;
const INTERRUPT_HANDLER: u32 = KERNEL + 0x820;
const SYSCALL_ENTRY: u32 = KERNEL + 0x840;
const USER_LOOP: u32 = KERNEL + 0x860;
const IDT_POINTER: u32 = KERNEL + 0x880;
const IDT: u32 = KERNEL + 0x1000;
const PROGRAM: u32 = KERNEL + 0x2000;
const SECOND_ROOT: u32 = 0x6000;
/// The variable that identifies the running thread to the tracer.
const CURRENT_THREAD: u32 = 0x8000;
/// The top of the stack, for the kernel and all threads.
pub(super) const STACK: u32 = 0x8800;
/// Free RAM.
pub(super) const DATA: u32 = 0x3_0000;
/// The kernel is idle after this many nanoseconds.
pub(super) const BOOT_NS: u64 = 200;

const RAX: u8 = 0;
const RCX: u8 = 1;
const RDX: u8 = 2;
const RSP: u8 = 4;
const RBP: u8 = 5;
const RDI: u8 = 7;

/// One action of a guest program. An exception skips the rest of the action.
///
/// An access has a location, the binary logarithm of its size, and the value if it is a write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum GuestAction {
    Port(u16, u8, Option<u32>),
    Memory(u32, u8, Option<u64>),
    Msr(u32, Option<u64>),
    /// Copies bytes to an address.
    Copy(u32, Vec<u8>),
    SetInterruptFlag(bool),
    SetTaskPriority(u8),
    AddFloats,
    /// Loads another root page table with the same mappings.
    SwitchAddressSpace,
    /// Calls the SDK port with the block at this address.
    SdkCall(u64),
    /// Returns `previous_result` to a thread in user mode, which then makes a system call.
    Syscall {
        thread: u8,
        previous_result: i64,
        number: u16,
        arguments: [u64; 4],
    },
}

/// Machine code under construction.
#[derive(Default)]
pub(super) struct GuestAssembler {
    code: Vec<u8>,
    /// The instructions that the code retires if nothing interrupts it.
    pub instructions: u64,
}

impl GuestAssembler {
    fn emit(&mut self, parts: &[&[u8]]) {
        parts
            .iter()
            .for_each(|part| self.code.extend_from_slice(part));
        self.instructions += 1;
    }

    fn mov(&mut self, register: u8, value: impl Into<u64>) {
        let opcode = [0x48 | register >> 3, 0xb8 | register & 7];
        self.emit(&[&opcode, &value.into().to_le_bytes()]);
    }

    /// Emits the form for `1 << size` bytes of the instruction whose byte form is `opcode`.
    fn emit_sized(&mut self, size: u8, opcode: u8, operands: &[u8]) {
        let prefix: &[u8] = match size % 4 {
            1 => &[0x66],
            3 => &[0x48],
            _ => &[],
        };
        self.emit(&[prefix, &[opcode | (size % 4).min(1)], operands]);
    }

    pub fn add(&mut self, action: &GuestAction) {
        // lea r15, [end of the action]
        self.emit(&[&[0x4c, 0x8d, 0x3d, 0, 0, 0, 0]]);
        let start = self.code.len();
        self.add_body(action);
        let length = (self.code.len() - start) as u32;
        self.code[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }

    fn add_body(&mut self, action: &GuestAction) {
        match *action {
            GuestAction::Port(port, size, value) => {
                self.mov(RDX, port);
                self.mov(RAX, value.unwrap_or(0));
                self.emit_sized(size, value.map_or(0xec, |_| 0xee), &[]); // in or out
            }
            GuestAction::Memory(address, size, value) => {
                self.mov(RCX, address);
                self.mov(RAX, value.unwrap_or(0));
                self.emit_sized(size, value.map_or(0x8a, |_| 0x88), &[1]); // mov with [rcx]
            }
            GuestAction::Msr(index, value) => {
                self.mov(RCX, index);
                self.mov(RAX, value.unwrap_or(0));
                self.mov(RDX, value.unwrap_or(0) >> 32);
                self.emit(&[&[0x0f, value.map_or(0x32, |_| 0x30)]]); // rdmsr or wrmsr
            }
            GuestAction::Copy(address, ref bytes) => {
                let length = bytes.len() as u32;
                self.mov(RDI, address);
                self.mov(RCX, length);
                self.emit(&[&[0x48, 0x8d, 0x35, 5, 0, 0, 0]]); // lea rsi, [bytes]
                self.emit(&[&[0xe9], &length.to_le_bytes(), bytes]); // jmp over them
                self.emit(&[&[0xf3, 0xa4]]); // rep movsb
                self.instructions += u64::from(length + 32) / 64;
            }
            GuestAction::SetInterruptFlag(set) => self.emit(&[&[0xfa + u8::from(set)]]),
            GuestAction::SetTaskPriority(priority) => {
                self.mov(RAX, priority);
                self.emit(&[&[0x44, 0x0f, 0x22, 0xc0]]); // mov cr8, rax
            }
            GuestAction::AddFloats => self.emit(&[&[0x0f, 0x58, 0xc1]]), // addps xmm0, xmm1
            GuestAction::SwitchAddressSpace => {
                let entry = BOOT_PAGE_TABLES + 0x1007;
                self.add_body(&GuestAction::Memory(SECOND_ROOT, 3, Some(entry)));
                self.emit(&[&[0x0f, 0x22, 0xd9]]); // mov cr3, rcx
            }
            GuestAction::SdkCall(block) => {
                self.mov(RDI, block);
                self.add_body(&GuestAction::Port(PORT, 2, Some(0)));
            }
            GuestAction::Syscall {
                thread,
                previous_result,
                number,
                arguments,
            } => {
                self.add_body(&GuestAction::Memory(CURRENT_THREAD, 3, Some(thread.into())));
                self.mov(8, number);
                for (register, value) in [9, 12, 13, 14].into_iter().zip(arguments) {
                    self.mov(register, value);
                }
                self.mov(RAX, previous_result.cast_unsigned());
                self.mov(RCX, USER_LOOP + 2);
                self.mov(11, 2u8);
                self.emit(&[&[0x48, 0x0f, 0x07]]); // sysretq
                self.instructions += 8;
            }
        }
    }

    fn finish(mut self) -> Vec<u8> {
        self.emit(&[&[0xfb, 0xf4, 0xeb, 0xfc]]); // sti; hlt; jmp back
        self.code
    }

    /// Starts the code on a machine that has booted [`kernel`].
    pub fn start_on(self, machine: &mut Machine) {
        let code = self.finish();
        let mut cpu = machine.cpu_states().expect("read the vCPUs").remove(0);
        assert_eq!(
            machine.write_linear(&cpu, PROGRAM.into(), &code),
            code.len()
        );
        (cpu.rip, cpu.activity) = (PROGRAM.into(), ActivityState::Running);
        machine.set_cpu_state(0, &cpu).expect("set the vCPU");
    }
}

/// The actions that write a call block at `block` and call the SDK port.
pub(super) fn sdk_call(block: u32, op: Op, payload: &[u8]) -> [GuestAction; 2] {
    let header = Header::new(op, payload.len() as u32).to_bytes();
    [
        GuestAction::Copy(block, [&header, payload].concat()),
        GuestAction::SdkCall(block.into()),
    ]
}

/// An ELF executable that loads and enters `code` at 1 MiB.
pub(super) fn executable(code: &[u8]) -> Vec<u8> {
    let (entry, size) = (HIGH_MEMORY, code.len() as u64);
    let header = [
        0x01_0102_464c_457f,
        0,
        0x1_003e_0002,
        entry,
        64,
        0,
        0x38_0040 << 32,
        1,
    ];
    let segment = [7 << 32 | 1, 120, entry, entry, size, size, 0x1000];
    let words = header.into_iter().chain(segment);
    words
        .flat_map(u64::to_le_bytes)
        .chain(code.iter().copied())
        .collect()
}

/// Enables interrupts, SSE and user mode, requests the node's identity, and halts.
fn boot_code() -> Vec<u8> {
    let mut boot = GuestAssembler::default();
    boot.mov(RSP, STACK);
    boot.mov(RBP, STACK);
    boot.emit(&[&[0x0f, 0x01, 0x1c, 0x25], &IDT_POINTER.to_le_bytes()]); // lidt
    boot.mov(RAX, 0x620u16); // PAE, OSFXSR, OSXMMEXCPT
    boot.emit(&[&[0x0f, 0x22, 0xe0]]); // mov cr4, rax
    for (level, user_flags) in (0..).zip([0x07, 0x07, 0x87]) {
        let entry = BOOT_PAGE_TABLES as u32 + level * 0x1000;
        boot.add(&GuestAction::Memory(entry, 0, Some(user_flags)));
    }
    // EFER, STAR and LSTAR.
    for (index, value) in (0xc000_0080..).zip([0x501, 0x10 << 32, SYSCALL_ENTRY.into()]) {
        boot.add(&GuestAction::Msr(index, Some(value)));
    }
    for byte in *b"up\n" {
        boot.add(&GuestAction::Port(0x3f8, 0, Some(byte.into())));
    }
    for action in sdk_call(DATA, Op::Date, &[]) {
        boot.add(&action);
    }
    boot.finish()
}

/// The kernel, as an ELF executable.
pub(super) fn kernel() -> Vec<u8> {
    const JMP_R15: &[u8] = &[0x41, 0xff, 0xe7];
    let mut image = boot_code();
    let mut place = |address: u32, parts: &[&[u8]]| {
        image.resize((address - KERNEL) as usize, 0);
        image.extend(parts.concat());
    };
    place(FAULT_HANDLER, &[&[0xbc], &STACK.to_le_bytes(), JMP_R15]); // mov esp, STACK
    place(INTERRUPT_HANDLER, &[&[0x48, 0xcf]]); // iretq

    // The tracer looks for Linux's `mov rsp, gs:[variable]`.
    let load_stack = [0x65, 0x48, 0x8b, 0x24, 0x25];
    place(
        SYSCALL_ENTRY,
        &[JMP_R15, &load_stack, &CURRENT_THREAD.to_le_bytes()],
    );
    place(
        USER_LOOP,
        &[
            &[0x0f, 0x05],       // syscall
            &[0x4c, 0x89, 0xc0], // mov rax, r8
            &[0x4c, 0x89, 0xcf], // mov rdi, r9
            &[0x4c, 0x89, 0xe6], // mov rsi, r12
            &[0x4c, 0x89, 0xea], // mov rdx, r13
            &[0x4d, 0x89, 0xf2], // mov r10, r14
            &[0xeb, 0xed],       // jmp back
        ],
    );
    place(IDT_POINTER, &[&[0xff, 0x0f], &IDT.to_le_bytes()]);
    for vector in 0..256 {
        let [a, b, c, d] = u32::to_le_bytes(match vector {
            2 | 32.. => INTERRUPT_HANDLER,
            _ => FAULT_HANDLER,
        });
        place(IDT + 16 * vector, &[&[a, b, 0x10, 0, 0, 0x8e, c, d]]);
    }
    executable(&image)
}
