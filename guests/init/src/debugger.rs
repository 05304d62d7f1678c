//! Guest-side helpers of chaosrun's debugger: `init threads` and `init file PATH`. The debugger
//! runs them in a throwaway copy of the node; `threads` leaves all programs stopped.

use std::collections::BTreeSet;
use std::fs;

use chaosrun_sdk::serde_json::{Value as Json, json};

use crate::sys;

/// The index of RSP in `user_regs_struct`.
const RSP: usize = 19;
/// The offset below RSP of the first word outside the 128-byte red zone (System V ABI, 3.2.2).
const BELOW_RED_ZONE: u64 = 136;
/// How long to wait for threads to stop. Some are in uninterruptible sleep and never do.
const STOP_TIMEOUT_MS: u64 = 50;
/// The auxiliary vector keys that locate a program's code: AT_PHDR, AT_PHENT, AT_PHNUM, AT_BASE,
/// AT_ENTRY and AT_SYSINFO_EHDR.
const AUXV_KEYS: [u64; 6] = [3, 4, 5, 7, 9, 33];

/// A thread to stop with ptrace.
struct TracedThread {
    process: libc::pid_t,
    thread: libc::pid_t,
    name: String,
    /// The number of the system call that the thread is blocked in.
    call: Option<i64>,
}

/// Prints a JSON line for each process, executable mapping and thread. Each thread reports its
/// registers and a unique marker word written below its stack, by which the debugger finds the
/// process's page tables.
pub fn list_threads() {
    let own = fs::read_link("/proc/self/exe").ok();
    let (mut programs, mut threads) = (Vec::new(), Vec::new());
    for process in numeric_entries("/proc") {
        // Skip kernel threads, which have no executable, and processes that run init's: init
        // itself, its forks and this helper.
        let program = fs::read_link(format!("/proc/{process}/exe")).ok();
        let Some(program) = program.filter(|program| Some(program) != own.as_ref()) else {
            continue;
        };
        for thread in numeric_entries(&format!("/proc/{process}/task")) {
            threads.push(inspect_thread(process, thread));
        }
        programs.push((process, program.display().to_string()));
    }
    // Interrupt all threads before waiting, so that they share one timeout.
    let mut pending: Vec<libc::pid_t> = threads.iter().map(|one| one.thread).collect();
    pending.retain(|thread| sys::interrupt_thread(*thread).is_ok());
    let mut stopped = BTreeSet::new();
    let _ = sys::wait_for(STOP_TIMEOUT_MS, || {
        stopped.extend(pending.extract_if(.., |thread| sys::has_stopped(*thread)));
        pending.is_empty().then_some(())
    });
    for (process, program) in &programs {
        println!(
            "{}",
            json!({ "process": process, "program": program, "places": auxv(*process) })
        );
        for mapped in executable_mappings(*process) {
            println!("{mapped}");
        }
    }
    for thread in &threads {
        println!(
            "{}",
            describe_thread(thread, stopped.contains(&thread.thread))
        );
    }
    for (process, _) in programs {
        // SIGSTOP keeps the process stopped after this tracer exits.
        let _ = sys::signal(process, libc::SIGSTOP);
    }
}

/// Reads a thread's name and current system call, before ptrace interrupts the call.
fn inspect_thread(process: libc::pid_t, thread: libc::pid_t) -> TracedThread {
    let read = |name: &str| {
        let text = fs::read_to_string(format!("/proc/{process}/task/{thread}/{name}"));
        text.unwrap_or_default().trim_end().to_owned()
    };
    let call = read("syscall");
    let mut words = call.split(' ');
    TracedThread {
        process,
        thread,
        name: read("comm"),
        call: words.next().and_then(|number| number.parse().ok()),
    }
}

fn describe_thread(thread: &TracedThread, stopped: bool) -> Json {
    let registers = match stopped {
        true => sys::registers(thread.thread).ok(),
        false => None,
    };
    let mark = registers.and_then(|registers| {
        let at = (registers[RSP] - BELOW_RED_ZONE) & !7;
        let word = marker(thread.thread);
        sys::write_word(thread.thread, at, word).ok()?;
        Some([at, word])
    });
    json!({
        "process": thread.process,
        "thread": thread.thread,
        "name": thread.name,
        "call": thread.call,
        "registers": registers,
        "mark": mark,
    })
}

/// A marker word that is unique to a thread.
fn marker(thread: libc::pid_t) -> u64 {
    u64::from_le_bytes(*b"thread\0\0") | (thread as u64) << 48
}

/// The entries of a process's auxiliary vector with one of [`AUXV_KEYS`], as pairs of key and
/// value.
fn auxv(process: libc::pid_t) -> Vec<[u64; 2]> {
    let vector = fs::read(format!("/proc/{process}/auxv")).unwrap_or_default();
    let words: Vec<u64> = vector
        .as_chunks()
        .0
        .iter()
        .map(|word| u64::from_le_bytes(*word))
        .collect();
    let pairs = words.as_chunks().0.iter().copied();
    pairs.filter(|[key, _]| AUXV_KEYS.contains(key)).collect()
}

/// A process's executable file mappings, each with its address, length and file offset.
fn executable_mappings(process: libc::pid_t) -> Vec<Json> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps")).unwrap_or_default();
    let mapped = |line: &str| {
        // `55d0c0a01000-55d0c0a02000 r-xp 00001000 fe:00 1234    /usr/bin/program`
        let mut words = line.splitn(6, ' ');
        let (from, to) = words.next()?.split_once('-')?;
        let number = |text: &str| u64::from_str_radix(text, 16).ok();
        let (from, to) = (number(from)?, number(to)?);
        let permissions = words.next()?;
        let offset = number(words.next()?)?;
        let file = words.nth(2)?.trim_start();
        (permissions.contains('x') && file.starts_with('/')).then(|| {
            json!({ "process": process, "file": file, "at": from, "length": to - from, "offset": offset })
        })
    };
    maps.lines().filter_map(mapped).collect()
}

/// Exposes a file's content, or a directory's names, to the host; see [`expose`].
pub fn expose_file(path: &str) {
    let names = |entries: fs::ReadDir| {
        let names = entries
            .flatten()
            .map(|entry| entry.file_name().into_encoded_bytes());
        names.collect::<Vec<_>>().join(&b'\n')
    };
    match fs::read_dir(path).map(names).or_else(|_| fs::read(path)) {
        Ok(content) => expose(content),
        Err(error) => println!("{}", json!({ "error": error.to_string() })),
    }
}

/// Prints the address of `content` and blocks forever, so that the host can read it from guest
/// memory.
pub fn expose(content: Vec<u8>) {
    let mark = marker(sys::pid());
    // Keep the optimizer from removing data that only the host reads.
    let (content, mark) = (std::hint::black_box(&content), std::hint::black_box(&mark));
    println!(
        "{}",
        json!({
            "at": content.as_ptr() as u64,
            "length": content.len(),
            "mark": [&raw const *mark as u64, *mark],
        })
    );
    loop {
        rustix::event::pause();
    }
}

/// The numeric names in a directory, sorted.
fn numeric_entries(directory: &str) -> Vec<libc::pid_t> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut numbers: Vec<libc::pid_t> = names.collect();
    numbers.sort_unstable();
    numbers
}
