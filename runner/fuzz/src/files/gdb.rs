//! The connection to gdb.

use chaosrun::debug::fuzz::serve_script;
use chaosrun::debug::session::DebugSession;
use chaosrun_judge::report::terminal::TerminalStyle;
use chaosrun_simulator::executor::ClusterSpec;
use chaosrun_simulator::run::cluster::{HostResources, world};
use chaosrun_simulator::run::{NoopObserver, RunSetup};

use super::FuzzResult;
use super::cluster::sample_cluster;

/// Each packet may replay the run.
const MAX_PACKETS: usize = 16;

/// Frames a line as a packet. What follows a `~` is sent in hexadecimal, and a line that starts with `^` is
/// sent as it is.
fn packet(line: &[u8]) -> Vec<u8> {
    if let [b'^', raw @ ..] = line {
        return raw.to_vec();
    }
    let mut halves = line.splitn(2, |byte| *byte == b'~');
    let mut body = halves.next().unwrap_or_default().to_vec();
    body.extend(
        halves
            .flatten()
            .flat_map(|byte| format!("{byte:02x}").into_bytes()),
    );
    let sum = body.iter().copied().fold(0, u8::wrapping_add);
    [b"$", &body[..], format!("#{sum:02x}").as_bytes()].concat()
}

/// Sends the input's lines to a session at power-on, and returns the replies.
pub fn session(input: &[u8]) -> FuzzResult<String> {
    let ClusterSpec {
        plan, images, tape, ..
    } = sample_cluster();
    let world = world(plan, images, tape, HostResources::default())?;
    let mut session = DebugSession::new(
        RunSetup {
            plan,
            tape,
            recorded: None,
            world,
        },
        None,
        TerminalStyle::PLAIN,
        Box::new(|_| None),
        &mut NoopObserver,
    )?;
    session.seek_to(0)?;
    let script = input
        .split(|byte| *byte == b'\n')
        .take(MAX_PACKETS)
        .flat_map(packet);
    Ok(String::from_utf8_lossy(&serve_script(&mut session, "a", script.collect())).into_owned())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let scripts = [
        "qSupported:multiprocess+;swbreak+\n^+\nQStartNoAckMode\nqfThreadInfo\nqThreadExtraInfo,1\n?",
        "Hg1\ng\nm100000,10\nM200000,2:0102\nX200000,1:a\nqXfer:features:read:target.xml:0,40",
        "vCont;s:1\nHc1\nbs\nZ2,200000,8\nvCont;c\nbc\nz2,200000,8",
        // The condition is `*(char *) $rip + 1 != 0`.
        "Z0,100008,1;Xa,~\x26\0\x10\x17\x22\x01\x02\x0e\x0e\x27\nc\nz0,100008,1",
        "qRcmd,~goto +2ms\nqRcmd,~mem a 0xffffffffffffff00 16\nqRcmd,~dis a\nqRcmd,~written a 0x200000",
        "qRcmd,~next ready\nqRcmd,~events -a\nqRcmd,~faults\nqRcmd,~disks a\nqRcmd,~regs b",
    ];
    scripts
        .map(|script| format!("{script}\nqOffsets").into_bytes())
        .into()
}
