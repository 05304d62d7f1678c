//! Bare-metal guest programs that hold the CPU's privileged and system behaviour against the Intel
//! SDM, and that show that it is deterministic.

mod breakpoints;
mod budgets;
mod code_changes;
mod code_in_page_tables;
mod coverage;
mod double_fault;
mod exceptions;
mod fast_tlb;
#[allow(dead_code, reason = "the golden chains have more forms")]
mod generator;
mod harness;
mod identity;
mod intel;
mod interrupts;
mod jit;
mod jit_decoded;
mod jit_faults;
mod jit_flags;
mod jit_helpers;
mod jit_stack_runs;
mod jit_v3;
mod jit_vectors;
mod modes;
mod page_ends;
mod pages;
mod paging;
mod pauses;
mod ports;
mod random_programs;
mod registers;
mod segment_checks;
mod segments;
mod shadows;
mod shared_code;
mod sharing;
mod snapshots;
mod stacks;
mod startup;
mod stepping;
mod syscalls;
mod traces;
mod unimplemented;
mod workload;
