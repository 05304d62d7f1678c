//! The short, reproducible run of a target, which needs neither libFuzzer nor instrumentation.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::{env, panic};

use fastrand::Rng;

use crate::FuzzTarget;

/// Runs the target on its seeds and on a fixed sequence of their mutations.
pub(crate) fn run(target: &FuzzTarget) {
    let name = target.name;
    let seeds = (target.seeds)();
    let longest = seeds.iter().map(Vec::len).max();
    assert!(
        longest.is_some_and(|len| len <= target.max_len),
        "`{name}` needs seeds within its `max_len`; the longest has {longest:?} bytes"
    );
    let mut rng = Rng::with_seed(0);
    let mutants = (0..target.test_runs).map(|run| {
        let mut input = seeds[run % seeds.len()].clone();
        for _ in 0..1 << rng.u8(..4) {
            mutate(&mut input, &mut rng);
        }
        input.truncate(target.max_len);
        input
    });

    // Each input is saved first, because an abort or a hang leaves no chance to.
    let program = env::current_exe().expect("find the running program");
    let path = program.with_file_name(format!("{name}.last-input"));
    let file = File::create(&path).expect("create the file for inputs");
    for input in seeds.iter().cloned().chain(mutants) {
        file.write_all_at(&input, 0)
            .and_then(|()| file.set_len(input.len() as u64))
            .expect("save the input");
        assert!(
            panic::catch_unwind(|| (target.run)(&input)).is_ok(),
            "`{name}` failed on b\"{}\", which is saved in {}",
            input.escape_ascii(),
            path.display()
        );
    }
    fs::remove_file(path).expect("remove the last input");
}

/// Makes one random edit. Most edits keep the length, so that the offsets in binary formats stay valid.
fn mutate(input: &mut Vec<u8>, rng: &mut Rng) {
    if input.is_empty() {
        input.push(0);
    }
    let start = rng.usize(..input.len());
    let span = start..input.len().min(start + (1 << rng.u8(..5)));
    match rng.u8(..16) {
        0..4 => input[start] ^= 1 << rng.u8(..8),
        4..7 => input[start] = rng.u8(..),
        7..9 => input[start] = input[rng.usize(..input.len())],
        9..12 => input[span].fill([0, 0xff, 0xff, 0x7f, b'9'][rng.usize(..5)]),
        12 => rng.fill(&mut input[span]),
        13 => drop(input.drain(span)),
        14 => {
            let (copy, to) = (input[span].to_vec(), rng.usize(..=input.len()));
            input.splice(to..to, copy);
        }
        _ => input.truncate(start),
    }
}
