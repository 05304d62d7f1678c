//! Tests of reading, comparing, counting and exporting, on traces that are written as text.

use std::io::{self, BufReader, Cursor};
use std::path::Path;

use serde_json::{Value, json};

use crate::KvmVerdict::{Different, Equal, Inconclusive};
use crate::perfetto::PerfettoWriter;
use crate::*;

/// An event's kind and values.
type SampleKvmEvent<'a> = (&'a str, &'a [u64]);

const OUT: SampleKvmEvent = ("pio", &[0x3f8, 0x61]);
const ENTRY: SampleKvmEvent = ("entry", &[0x1000]);
const HALT: SampleKvmEvent = ("exit", &[12, 1, 0, 0]);
const SIGNAL: SampleKvmEvent = ("userspace_exit", &[2, 0xffff_fffc]);

/// A whole trace in format version 1, with one event every 1,500 ns.
fn trace(events: &[SampleKvmEvent]) -> String {
    let kind = |name: &str, fields: &str| {
        let field = |name| json!({"name": name, "size": 4, "signed": name == "errno"});
        json!({"name": name, "fields": fields.split(' ').map(field).collect::<Value>()})
    };
    let mut kinds = [
        kind("exit", "exit_reason isa intr_info requests"),
        kind("entry", "rip"),
        kind("pio", "port val"),
        kind("userspace_exit", "reason errno"),
        kind("inj_virq", "vector reinjected"),
        kind("eoi", "vector"),
    ];
    kinds[0]["fields"][0]["symbols"] = json!([{"12": "HLT"}, {"120": "hlt"}]);
    let header =
        json!({"format": "chaosrun-kvm-trace", "version": 1, "scope": "command", "kinds": kinds});
    let mut text = format!("{header}\n");
    for (index, (kind, values)) in events.iter().enumerate() {
        text += &format!("{}\n", json!([index * 1500, 1, 1, kind, values]));
    }
    text + &format!(
        "{{\"events\":{},\"lost\":0,\"end\":\"exited\"}}\n",
        events.len()
    )
}

fn open(text: &str, filter: &KvmEventFilter) -> Result<KvmTraceReader, KvmTraceError> {
    KvmTraceReader::new(
        Box::new(Cursor::new(text.to_owned())),
        Path::new("t"),
        filter.clone(),
    )
}

fn stats(text: &str) -> Result<KvmTraceStats, KvmTraceError> {
    KvmTraceStats::of(&mut open(text, &KvmEventFilter::default())?)
}

fn verify(a: &str, b: &str, filter: &KvmEventFilter, ignore_payloads: bool) -> KvmComparison {
    compare(
        [a, b].map(|text| open(text, filter).unwrap()),
        ignore_payloads,
        1,
    )
    .unwrap()
}

/// Compares in both orders, without a filter.
#[track_caller]
fn assert_verdict(a: &str, b: &str, verdict: KvmVerdict, expected: &str) {
    for (a, b) in [(a, b), (b, a)] {
        let found = verify(a, b, &KvmEventFilter::default(), false);
        assert!(
            found.verdict == verdict && found.report.contains(expected),
            "{found:?}"
        );
    }
}

#[test]
fn times_threads_and_line_endings_are_not_compared() {
    let a = trace(&[OUT, HALT]);
    let b = format!(
        "\u{feff}{}",
        a.replace("[1500,1,1,", "[9,2,2,").replace('\n', "\r\n\n")
    );
    assert_verdict(&a, b.trim_end(), Equal, "equal: 2 events");
}

#[test]
fn the_first_difference_is_shown_with_context() {
    let a = trace(&[OUT, HALT, OUT, SIGNAL, OUT]);
    let b = trace(&[OUT, HALT, ("pio", &[0x3f8, 0x62])]);
    let expected = "\
different after 2 equal events: pio has val=0x61 versus 0x62
--- t
+++ t
       2 0.000001500 thread 1 exit exit_reason=HLT isa=1 intr_info=0 requests=0
-      3 0.000003000 thread 1 pio port=0x3f8 val=0x61
-      4 0.000004500 thread 1 userspace_exit reason=2 errno=-4
+      3 0.000003000 thread 1 pio port=0x3f8 val=0x62
";
    assert_eq!(
        verify(&a, &b, &KvmEventFilter::default(), false).report,
        expected
    );
}

#[test]
fn interrupt_information_counts_only_if_it_is_valid() {
    let with = |info| trace(&[("exit", &[12, 1, info, 0])]);
    assert_verdict(&with(0), &with(0xb0d), Equal, "equal");
    assert_verdict(&with(0xb0d), &with(0x8000_0b0d), Different, "intr_info");
}

#[test]
fn ignoring_payloads_still_compares_addresses() {
    for (values, verdict) in [([0x3f8, 0], Equal), ([0x80, 0x61], Different)] {
        let found = verify(
            &trace(&[OUT]),
            &trace(&[("pio", &values)]),
            &KvmEventFilter::default(),
            true,
        );
        assert_eq!(found.verdict, verdict);
    }
}

#[test]
fn ignoring_host_exits_still_compares_guest_exits() {
    let filter = KvmEventFilter {
        ignore_host_exits: true,
        ..KvmEventFilter::default()
    };
    let cases: &[(SampleKvmEvent, _)] = &[
        (SIGNAL, Equal),
        (("userspace_exit", &[2, 0]), Different),
        (("userspace_exit", &[7, 0]), Equal),
        (("userspace_exit", &[31, 0xffff_fff2]), Different),
        (("exit", &[1, 1, 0, 0]), Equal),
        (("exit", &[1, 2, 0, 0]), Different),
        (("exit", &[0x60, 2, 0, 0]), Equal),
        (("exit", &[0, 1, 0x8000_0202, 0]), Equal),
        (("exit", &[0, 1, 0x8000_0306, 0]), Different),
        (("inj_virq", &[32, 1]), Equal),
        (("inj_virq", &[32, 0]), Different),
    ];
    let plain = trace(&[ENTRY, HALT]);
    for &(extra, verdict) in cases {
        let noisy = trace(&[ENTRY, extra, ENTRY, ("exit", &[12, 1, 0, 8])]);
        assert_eq!(
            verify(&plain, &noisy, &filter, false).verdict,
            verdict,
            "{extra:?}"
        );
        if verdict == Equal {
            assert_verdict(&plain, &noisy, Different, "try --ignore-host-exits");
        }
    }
}

#[test]
fn a_trace_cut_at_any_byte_is_inconclusive() {
    let whole = trace(&[OUT, HALT]);
    for length in 0..whole.len() - 1 {
        assert_verdict(&whole, &whole[..length], Inconclusive, "truncated");
    }
}

#[test]
fn missing_evidence_is_neither_equal_nor_different() {
    let whole = trace(&[OUT, HALT]);
    for (from, to, expected) in [
        ("\"lost\":0", "\"lost\":3", "lost 3 events"),
        ("\"events\":2", "\"events\":3", "has 2 events, but 3"),
        ("eoi", "msr", "only one trace recorded"),
        ("requests", "flags", "`exit` different fields"),
        ("command", "command_and_children", "child processes"),
    ] {
        for other in [&whole, &trace(&[HALT, OUT])] {
            assert_verdict(&whole, &other.replace(from, to), Inconclusive, expected);
        }
    }
    assert_verdict(&trace(&[]), &trace(&[]), Inconclusive, "no events");
    assert_verdict(&trace(&[]), &whole, Inconclusive, "no events");
}

#[test]
fn a_prefix_differs_only_if_its_process_finished() {
    let (short, long) = (trace(&[OUT]), trace(&[OUT, HALT]));
    assert_verdict(&short, &long, Different, "one trace ends");
    let stopped = short.replace("exited", "time_limit");
    assert_verdict(&stopped, &long, Inconclusive, "ends early");
    assert_verdict(&stopped, &stopped, Equal, "ends early");
    assert_verdict(&stopped, &trace(&[HALT]), Different, "after 0 equal");
}

#[test]
fn filters_select_threads_and_kinds_that_were_recorded() {
    let a = trace(&[OUT, ("eoi", &[32])]).replace("[1500,1,1,", "[1500,1,2,");
    let b = trace(&[OUT]);
    assert_verdict(&a, &b, Different, "--thread");
    for (include, exclude, thread, verdict) in [
        ("", "", Some(1), Equal),
        ("", "", Some(3), Inconclusive),
        ("pio", "", None, Equal),
        ("", "irqchip", None, Equal),
        ("pio irqchip", "", None, Different),
        ("pio msr", "", None, Inconclusive),
    ] {
        let [include, exclude] =
            [include, exclude].map(|names| names.split_whitespace().map(Into::into).collect());
        let filter = KvmEventFilter {
            kinds: KvmKindFilter { include, exclude },
            thread,
            ignore_host_exits: false,
        };
        assert_eq!(
            verify(&a, &b, &filter, false).verdict,
            verdict,
            "{filter:?}"
        );
    }
}

#[test]
fn malformed_traces_are_rejected_with_the_cause() {
    for (from, to, expected) in [
        ("chaosrun-kvm-trace", "other", "first line is not"),
        ("\"version\":1", "\"version\":2", "format version 2"),
        ("\"size\":4", "\"size\":0", "invalid name or size"),
        ("HLT", "\\u001b[2J", "invalid name or size"),
        (
            "1,\"pio\"",
            "1,\"io\"",
            "line 2: the header has no kind `io`",
        ),
        (
            ",97]]",
            "]]",
            "line 2: `pio` has 2 fields, but the event has 1",
        ),
        (",97]]", ",97", "line 2: EOF"),
        (
            "\"exited\"}",
            "\"exited\"}\n[]",
            "line 4: there is data after",
        ),
    ] {
        let error = stats(&trace(&[OUT]).replace(from, to))
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
    let endless = Box::new(BufReader::new(io::repeat(b'[')));
    let error = KvmTraceReader::new(endless, Path::new("t"), KvmEventFilter::default()).err();
    assert!(error.unwrap().to_string().contains("longer than 1 MiB"));
}

#[test]
fn stats_name_exit_reasons_by_instruction_set_and_bound_their_number() {
    let text = trace(&[
        HALT,
        HALT,
        ("exit", &[120, 2, 0, 0]),
        ("exit", &[12, 0, 0, 0]),
        SIGNAL,
    ]);
    let expected = json!({
        "exit": {"count": 4, "reasons": {"HLT": 2, "hlt": 1, "0xc": 1}},
        "userspace_exit": {"count": 1, "reasons": {"interrupted": 1}},
    });
    assert_eq!(json!(stats(&text).unwrap())["kinds"], expected);
    let values: Vec<_> = (0..300).map(|reason| [reason, 1, 0, 0]).collect();
    let exits: Vec<_> = values.iter().map(|values| ("exit", &values[..])).collect();
    assert_eq!(
        json!(stats(&trace(&exits)).unwrap())["kinds"]["exit"]["reasons"]["other"],
        44
    );
}

#[test]
fn the_export_pairs_each_entry_with_the_exit_of_its_thread() {
    let text = trace(&[OUT, ENTRY, HALT, HALT]).replace("[3000,1,1,", "[3000,1,2,");
    let mut reader = open(&text, &KvmEventFilter::default()).unwrap();
    let mut bytes = Vec::new();
    let mut writer = PerfettoWriter::new(&mut bytes).unwrap();
    while let Some(event) = reader.next_event().unwrap() {
        writer.add(&event).unwrap();
    }
    writer.finish().unwrap();
    let export: Value = serde_json::from_slice(&bytes).unwrap();
    let entries = export["traceEvents"].as_array().unwrap();
    let names: Vec<_> = entries.iter().map(|entry| &entry["name"]).collect();
    assert_eq!(
        names,
        [
            "thread_name",
            "pio",
            "entry",
            "thread_name",
            "HLT",
            "guest",
            "HLT"
        ]
    );
    assert_eq!(
        entries[1]["args"],
        json!({"event": 1, "port": "0x3f8", "val": "0x61"})
    );
    assert_eq!([&entries[5]["ts"], &entries[5]["dur"]], [1.5, 3.0]);
}
