//! Targets for what guests write into reports: test results and network traffic.

use chaosrun_checkers::property::{cases_in_junit, cases_in_output};
use chaosrun_judge::report::timeline::RunTimeline;
use etherparse::PacketBuilder;

use super::{SEPARATOR, split_parts};

/// Reads the input as JUnit XML and as a test runner's output.
pub fn test_results(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut cases = Vec::new();
    drop(cases_in_junit(&text, &mut cases));
    drop(cases_in_output(&text, &mut cases));
    assert!(cases.len() <= input.len(), "more cases than bytes");
}

pub fn test_results_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        r#"<testsuite><testcase name="a" file="t.py" line="3">
           <failure message="m">t.py:4: x</failure></testcase></testsuite>"#,
        "TAP version 14\n1..2\nok 1 - a # SKIP\nnot ok 2 - b\n  ---\n  message: m\n  ...\n",
        "=== RUN   TestA\n    a_test.go:7: m\n--- FAIL: TestA (0.00s)\nFAIL\n",
        "running 1 test\ntest a ... FAILED\n\n---- a stdout ----\nthread 'a' panicked at a.rs:1:2:\nm\n",
    ];
    seeds.map(Vec::from).into()
}

/// Decodes the parts of the input as the segments of a TCP connection, sent by client and server in turn.
pub fn requests(input: &[u8]) {
    let mut timeline = RunTimeline::of_nodes(["client", "server"]);
    let ips = [[10, 0, 0, 1], [10, 0, 0, 2]];
    let ports = [40_000, 80];
    let mut next = [0, 0];
    let parts = [&[][..], &[]].into_iter().chain(split_parts(input));
    for (number, payload) in parts.enumerate() {
        let (own, other) = (number % 2, 1 - number % 2);
        let ip = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(ips[own], ips[other], 64);
        let tcp = ip.tcp(ports[own], ports[other], next[own], 64);
        let tcp = match number {
            0 => tcp.syn(),
            1 => tcp.syn().ack(1),
            _ => tcp.ack(next[other]),
        };
        let mut frame = Vec::new();
        if tcp.write(&mut frame, payload).is_ok() {
            next[own] += payload.len() as u32 + u32::from(number < 2);
            timeline.add_request_frame(number as u64, own, &frame);
        }
    }
    let rows = timeline.to_json()["requests"]["rows"].to_string();
    assert!(
        rows.len() < 1_000 * (input.len() + 1),
        "the requests outgrow the traffic"
    );
}

pub fn requests_seeds() -> Vec<Vec<u8>> {
    let conversations: [&[&[u8]]; 5] = [
        &[
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x14\x01\x04\0\0\0\x01\x83\x84\x5f\x10application/grpc",
            b"",
            b"\0\0\x0a\0\x01\0\0\0\x01\0\0\0\0\x05\x0a\x03\x08\x96\x01",
            b"\0\0\x01\x01\x05\0\0\0\x01\x88",
            b"",
        ],
        &[
            b"POST / HTTP/1.1\r\nContent-Length: 1\r\n\r\na",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nb\r\n0\r\n\r\n",
            b"",
        ],
        &[
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
            b"%1\r\n+a\r\n$-1\r\n",
            b"",
        ],
        &[
            b"\0\0\0\x09\0\x03\0\0\0",
            b"Z\0\0\0\x05I",
            b"P\0\0\0\x09\0q\0\0\0B\0\0\0\x0f\0\0\0\0\0\x01\0\0\0\x017S\0\0\0\x04",
            b"E\0\0\0\x08Mx\0\0Z\0\0\0\x05I",
            b"",
        ],
        &[
            b"",
            b"\x03\0\0\0\x0a8\0",
            b"\x04\0\0\x01\0\x02\0\0",
            b"\x01\0\0\x02\0",
            b"\x02\0\0\0\x16q",
            b"\x05\0\0\x01\0\x01\0\0\0",
            b"",
        ],
    ];
    conversations.map(|parts| parts.join(SEPARATOR)).into()
}
