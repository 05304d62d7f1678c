//! The SDK port: call blocks, their page tables, and every operation.

use chaosrun_protocol::port::{AT_TSC, COVERAGE_PORT, Op};
use chaosrun_vmm::devices::sdk::SdkState;

use super::cluster::{self, ClusterStep, guest_steps};
use super::guest::{DATA, GuestAction, sdk_call};
use crate::FuzzTarget;

/// An input is a script of writes to RAM and calls.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "sdk_channel",
    run: |input| {
        cluster::run(input, |action| match *action {
            GuestAction::Port(port, ..) => SdkState::owns(port),
            GuestAction::Copy(..) | GuestAction::SdkCall(_) => true,
            _ => false,
        });
    },
    seeds: || scripts().map(|script| super::encode(&script)).into(),
    max_len: 512,
    test_runs: 5000,
};

/// A block whose payload crosses into the next page.
const BLOCK: u32 = DATA + 0xfe0;

fn scripts() -> [Vec<ClusterStep>; 6] {
    let calls: [(Op, &[u8]); 6] = [
        (Op::Hello, b""),
        (Op::Send, b"a short message"),
        (Op::Random, b"stream"),
        (Op::Date, AT_TSC),
        (Op::DateMoved, b""),
        (Op::Node, &[0; 24]),
    ];
    calls.map(|(op, payload)| {
        let coverage = GuestAction::Port(COVERAGE_PORT, 2, Some(1 << 24));
        guest_steps(sdk_call(BLOCK, op, payload).into_iter().chain([coverage]))
    })
}

#[cfg(test)]
mod tests {
    use chaosrun_protocol::port::{HEADER_SIZE, Header, STATUS_DONE};
    use chaosrun_vmm::machine::Machine;

    use super::*;

    #[test]
    fn seeds_make_successful_calls() {
        for script in scripts() {
            let mut header = [0; HEADER_SIZE];
            let read = |machine: &Machine| {
                machine.read_linear(&machine.cpu_states().unwrap()[0], BLOCK.into(), &mut header)
            };
            cluster::after(&script).inspect(0, read).unwrap();
            assert_eq!(Header::from_bytes(&header).status, STATUS_DONE);
        }
    }
}
