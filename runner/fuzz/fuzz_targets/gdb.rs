//! gdb's packets, conditions and monitor commands.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::GDB);
