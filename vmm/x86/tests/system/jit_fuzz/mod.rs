//! A fuzzer that compares the JIT with the interpreter on guests that stress code invalidation.
//!
//! The guests modify code while executing it, especially at page boundaries, with calls, branches
//! and other instructions that end at a boundary or span it. They execute pages at aliases with
//! colliding hashes, remap pages, change and restore them, return to addresses that were never
//! called from, switch to compatibility mode and to another address space, and single-step some of
//! this. Two CPUs per machine do this to each other, while being interrupted at random points and
//! written to externally. Machines on two threads share a code store, which is flushed
//! occasionally. Programs with an odd seed use x86-64-v3 and keep values in vector registers
//! throughout.
//!
//! `CHAOSRUN_HUNT_SEED` sets the first program's seed and `CHAOSRUN_HUNT_COUNT` the number of
//! programs. The ignored test `campaign` runs for `CHAOSRUN_HUNT_SECONDS` of CPU time:
//!
//! ```text
//! CHAOSRUN_HUNT_SECONDS=7200 cargo test-system -- \
//!     jit_fuzz --ignored --nocapture
//! ```

mod actions;
mod code;
mod drive;
mod guest;
mod layout;

use std::env;

use drive::{FuzzStats, fuzz_seed};

/// The default number of programs.
const PROGRAMS: u64 = 80;
/// This many programs reach every case that [`FuzzStats`] counts.
const MANY_PROGRAMS: u64 = 400;

fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is not a number")),
    )
}

#[test]
fn jit_matches_interpreter_on_self_modifying_code() {
    let seed = number("CHAOSRUN_HUNT_SEED").unwrap_or(1);
    compare(
        seed,
        number("CHAOSRUN_HUNT_COUNT").unwrap_or(chaosrun_test_support::cases(PROGRAMS)),
    );
}

#[test]
#[ignore = "takes two CPU minutes"]
fn many_programs_reach_every_case() {
    compare(1, MANY_PROGRAMS).assert_all_happened();
}

/// Checks the programs of `count` seeds, on all cores.
fn compare(seed: u64, count: u64) -> FuzzStats {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = |thread: usize| {
        let mut stats = FuzzStats::default();
        for seed in (seed..seed + count).skip(thread).step_by(threads) {
            stats.add(&fuzz_seed(seed));
        }
        stats
    };
    let stats = std::thread::scope(|scope| {
        let shares: Vec<_> = (0..threads)
            .map(|thread| scope.spawn(move || share(thread)))
            .collect();
        let mut all = FuzzStats::default();
        for share in shares {
            all.add(&share.join().expect("the JIT matches the interpreter"));
        }
        all
    });
    println!("{stats:#?}");
    stats
}

#[test]
#[ignore = "runs for CHAOSRUN_HUNT_SECONDS of CPU time"]
fn campaign() {
    let seconds = number("CHAOSRUN_HUNT_SECONDS").expect("CHAOSRUN_HUNT_SECONDS is set");
    let first = number("CHAOSRUN_HUNT_SEED").unwrap_or(1_000_000);
    let mut stats = FuzzStats::default();
    let mut reported_minutes = 0;
    for seed in first.. {
        stats.add(&fuzz_seed(seed));
        let spent = cpu_seconds();
        if spent / 60 > reported_minutes || spent >= seconds {
            reported_minutes = spent / 60;
            println!("{spent} s of CPU time, seeds {first} to {seed}: {stats:?}");
        }
        if spent >= seconds {
            break;
        }
    }
    stats.assert_all_happened();
    println!("the end: {stats:#?}");
}

/// The CPU time that this process has used, in seconds.
fn cpu_seconds() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes to `time` only.
    let failed = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    assert_eq!(failed, 0, "every process has a clock");
    time.tv_sec as u64
}
