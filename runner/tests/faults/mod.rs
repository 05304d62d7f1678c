//! Every fault kind of the scenario language, observed from inside a guest. `guests/observer`
//! measures its environment in a scenario with the fault and in the same scenario without it.
//!
//! Besides the modules for single faults, `machine_stops` covers machines that stop without a
//! fault, `console_prompts` unterminated console lines, `date` the clock under all orderings of
//! faults, `guest_faults` faults that arrive while a node cannot carry them out, and `boots` and
//! `snapshots` saved state.

mod pair;

mod action;
mod boots;
mod calls;
mod clock;
mod connection;
mod console_prompts;
mod crash;
mod date;
mod dense;
mod disk;
mod disk_full;
mod guest_faults;
mod interrupt;
mod link_down;
mod machine_stops;
mod members;
mod memory;
mod network;
mod node;
mod process;
mod replies;
mod requests;
mod snapshots;

use chaosrun_language::scenario::vocab::FaultKind;
use chaosrun_testkit::elf;

#[test]
fn every_kind_of_fault_has_a_test() {
    let files = [
        action::TESTED,
        network::TESTED,
        link_down::TESTED,
        disk::TESTED,
        node::TESTED,
        process::TESTED,
        calls::TESTED,
        connection::TESTED,
        requests::TESTED,
        clock::TESTED,
        members::TESTED,
        memory::TESTED,
        interrupt::TESTED,
    ];
    let tested: Vec<&str> = files
        .iter()
        .chain(crash::TESTED)
        .chain(replies::TESTED)
        .chain(disk_full::TESTED)
        .copied()
        .flatten()
        .copied()
        .collect();
    for kind in FaultKind::ALL {
        let name = kind.name();
        assert!(tested.contains(&name), "{name} has no test");
    }
}
