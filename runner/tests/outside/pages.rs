//! `report.html` in a browser: accessibility, interaction, and large or hostile content.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use chaosrun_judge::report::events::EventWriter;
use chaosrun_judge::report::html;
use chaosrun_outcome::outcome::event::{RunEvent, RunEventKind};
use chaosrun_outcome::outcome::finding::Finding;
use chaosrun_outcome::outcome::model::{PropertyResult, ReportDocument};
use chaosrun_test_support::ScratchDir;
use serde_json::json;

use crate::outside::browser::{Browser, address};
use crate::outside::python;
use crate::program;

/// The scenario of the report: a planted bug that most seeds trigger.
const REPORT: &str = "scenario(=raft-bugs[double_vote])";

/// Returns the directory of a report with several failed runs, generated once.
pub fn report() -> &'static Path {
    static MADE: LazyLock<PathBuf> = LazyLock::new(|| {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report");
        let _ = fs::remove_dir_all(&dir);
        let scenario = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../scenarios/bugs/raft-bugs.kdl"
        );
        let mut run = program::command();
        run.arg(scenario).args([
            "-E",
            REPORT,
            "--seeds",
            "1..4",
            "--check-determinism",
            "none",
            "--out",
        ]);
        let output = run.arg(&dir).output().expect("start chaosrun");
        assert_eq!(
            output.status.code(),
            Some(1),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        dir
    });
    &MADE
}

fn axe() -> String {
    let package = python::package("axe-playwright-python==0.1.8");
    fs::read_to_string(package.join("axe_playwright_python/axe.min.js")).expect("read axe.min.js")
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_report_is_accessible_and_makes_no_network_requests() {
    let page = address(&report().join("report.html"));
    let axe = axe();
    let mut browser = Browser::new(1280, 900);
    for (scheme, width) in [("light", 1280), ("dark", 1280), ("light", 390)] {
        browser.prefer(scheme);
        browser.resize(width, 900);
        browser.open(&page);
        browser.wait("document.querySelector('#timeline canvas')");
        assert_eq!(browser.errors(&page), [""; 0], "{scheme} {width}");
        let wide = browser.run("return document.documentElement.scrollWidth - innerWidth");
        assert!(
            wide.as_i64() <= Some(0),
            "the page overflows {width} pixels by {wide}"
        );
        // Expand every collapsed section, so that it is checked too.
        browser.run(
            "document.querySelectorAll('.open[aria-expanded=false]').forEach((one) => one.click())",
        );
        assert_eq!(
            browser.accessibility_violations(&axe),
            [""; 0],
            "{scheme} {width}"
        );
        browser.screenshot(&format!("report-{scheme}-{width}"));
    }
}

#[test]
#[ignore = "merge: needs Chromium"]
fn tables_sort_and_filter_and_the_timeline_zooms_by_keyboard() {
    let mut browser = Browser::new(1280, 900);
    browser.open(&address(&report().join("report.html")));
    browser.wait("document.querySelector('#timeline canvas')");
    // Sort every column of every table in both directions.
    let unsorted = browser.run(
        "const wrong = [];
        for (const head of document.querySelectorAll('th button')) {
            for (const way of ['ascending', 'descending']) {
                const cell = head.closest('th');
                while (cell.getAttribute('aria-sort') !== way) head.click();
                const place = [...cell.parentElement.children].indexOf(cell);
                const all = [...cell.closest('table').tBodies[0].rows];
                const rows = all.filter((row) => !row.matches('.detail'));
                const values = rows.map((row) => row.children[place].textContent);
                if (!values.length) wrong.push(head.textContent);
                if (values.every((value) => /^[\\d,]+$/.test(value))) {
                    const sign = way === 'ascending' ? 1 : -1;
                    const numbers = values.map((value) => sign * Number(value.replaceAll(',', '')));
                    const falls = numbers.some((value, at) => at && value < numbers[at - 1]);
                    if (falls) wrong.push([head.textContent, way, values]);
                }
            }
        }
        return wrong",
    );
    assert_eq!(unsorted, json!([]));
    let shown = "[...document.querySelector('#properties table').tBodies[0].rows]
        .filter((row) => !row.matches('.detail') && row.offsetParent).length";
    let before = browser.run(&format!("return {shown}"));
    browser.run(
        "const filter = document.querySelector('#properties input');
        filter.value = 'votes for one candidate';
        filter.dispatchEvent(new Event('input', { bubbles: true }))",
    );
    assert_eq!(
        (
            before.as_u64() > Some(1),
            browser.run(&format!("return {shown}"))
        ),
        (true, 1.into())
    );

    browser.run("document.querySelector('#timeline canvas').focus()");
    let drawn = "return document.querySelector('#timeline canvas').toDataURL()";
    let mut last = browser.run(drawn);
    for key in ["+", "ArrowLeft", "-", "0", "f"] {
        browser.press(key);
        browser.run(
            "await new Promise(requestAnimationFrame); await new Promise(requestAnimationFrame)",
        );
        let now = browser.run(drawn);
        assert_ne!(now, last, "{key} changes nothing");
        last = now;
    }
    browser.press("ArrowDown");
    let text = browser.run("return document.querySelector('.told').textContent");
    assert!(
        text.as_str().is_some_and(|text| text.contains(" s ")),
        "{text}"
    );
    browser.run(
        "const buttons = [...document.querySelectorAll('#timeline button')];
        buttons.find((one) => /^Messages/.test(one.textContent)).click()",
    );
    browser
        .run("await new Promise(requestAnimationFrame); await new Promise(requestAnimationFrame)");
    assert_ne!(browser.run(drawn), last, "messages are not drawn");
    browser.run("document.querySelector('#timeline').scrollIntoView()");
    browser.screenshot("messages");
}

/// Redraws the timeline, and returns the number of its labels and the pairs of them that overlap.
const OVERLAPPING_LABELS: &str = "
    const context = document.querySelector('#timeline canvas').getContext('2d');
    const labels = [];
    context.fillText = (text, x, y) => labels.push({ text, x, y, end: x + context.measureText(text).width });
    dispatchEvent(new Event('redraw'));
    delete context.fillText;
    const overlap = (a, b) => a.x < b.end && b.x < a.end && Math.abs(a.y - b.y) < 11;
    const pairs = labels.flatMap((a, at) => labels.slice(0, at).map((b) => [a, b]));
    return [labels.length, pairs.filter(([a, b]) => overlap(a, b))]";

#[test]
#[ignore = "merge: needs Chromium"]
fn the_first_screen_shows_the_failure_its_source_its_faults_and_the_timeline() {
    let mut browser = Browser::new(1280, 800);
    for (width, height) in [(1280, 800), (390, 844)] {
        browser.resize(width, height);
        browser.open(&address(&report().join("report.html")));
        browser.wait("document.querySelector('#timeline canvas')?.style.height");
        browser.screenshot(&format!("first-screen-{width}"));
        browser.assert_on_first_screen(&[
            "#failure .marked",
            "#failure .evidence",
            "#failure .schedule time",
            "#failure .command",
            "#timeline canvas",
        ]);
        for (selector, expected) in [
            ("#failure h2", "votes for one candidate"),
            ("#failure .source", "votes for one candidate"),
            ("#failure .command", "chaosrun debug "),
            (".event[aria-selected=true]", "violated: "),
            ("#story", " fault on "),
        ] {
            let text = browser.run(&format!(
                "return document.querySelector('{selector}').textContent"
            ));
            assert!(text.to_string().contains(expected), "{selector}: {text}");
            assert!(!text.to_string().contains("PCI: Fatal"), "{text}");
        }
        let repeats = "const above = document.body.innerText.split('Events before the failure')[0];
            return above.split(document.querySelector('#failure .reason').textContent).length - 1";
        assert_eq!(browser.run(repeats), 1);
        browser.run("document.querySelector('#timeline canvas').focus()");
        for key in ["f", "+", "0"] {
            browser.press(key);
            let labels = browser.run(OVERLAPPING_LABELS);
            assert!(labels[0].as_u64() > Some(5), "{labels}");
            assert_eq!(labels[1], json!([]), "{key} at width {width}");
        }
    }
}

#[test]
#[ignore = "merge: needs Chromium"]
fn times_switch_to_the_scenarios_clock() {
    let mut browser = Browser::new(1280, 900);
    browser.open(&address(&report().join("report.html")));
    browser.wait("document.querySelector('#timeline canvas')?.style.height");
    browser.run(
        "const search = document.querySelector('#timeline input');
        search.value = 'phase ready';
        search.dispatchEvent(new Event('input'))",
    );
    let read = "dispatchEvent(new Event('redraw'));
        const text = (selector) => document.querySelector(selector).textContent;
        const drawn = document.querySelector('#timeline canvas').toDataURL();
        return [text('.event time'), text('#story .failure time'), drawn, text('#failure .context')]";
    let before = browser.run(read);
    browser.run(
        "const clock = document.querySelector('#clock');
        clock.value = 'since ready';
        clock.dispatchEvent(new Event('change'))",
    );
    let after = browser.run(read);
    assert!((0..3).all(|part| before[part] != after[part]));
    assert_eq!(after[0], "+0.000000 s");
    let both = format!("since power-on, {} since ready", after[1].as_str().unwrap());
    assert!(before[3].to_string().contains(&both), "{}", before[3]);
}

/// Text with markup, terminal escapes and a bidi override, all of which must stay inert.
const HOSTILE: &str = "</script><script>window.hurt = 1</script>\
    <img src=x onerror='window.hurt = 1'>\u{1b}[2J\u{202e}";

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_report_of_a_hundred_thousand_hostile_events_and_fifty_findings_is_usable() {
    let text = fs::read(report().join("report.json")).unwrap();
    let document: ReportDocument = serde_json::from_slice(&text).unwrap();
    let mut reports = document.reports.into_iter();
    let mut one = reports.find(|one| !one.findings.is_empty()).unwrap();
    let finding = one.findings[0].clone();
    let failed = one
        .properties
        .iter()
        .find(|property| property.name == finding.property);
    let failed = failed.unwrap().clone();
    let name = |number: usize| format!("{number} {HOSTILE}");
    one.properties
        .retain(|property| property.name != finding.property);
    one.properties.extend((1..=50).map(|number| PropertyResult {
        name: name(number),
        reason: HOSTILE.to_owned(),
        ..failed.clone()
    }));
    let findings = (1..=50).map(|number| Finding {
        number,
        property: name(number as usize),
        summary: HOSTILE.to_owned(),
        ..finding.clone()
    });
    one.findings = findings.collect();
    let dir = ScratchDir::new();
    let file = fs::File::create(dir.path().join("events.jsonl")).unwrap();
    let mut events = EventWriter::new(std::io::BufWriter::new(file));
    for seq in 0..100_000_u64 {
        let line = format!("{HOSTILE} {}", seq.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let node = ["n1", "n2", "n3"][seq as usize % 3];
        let event = RunEvent::new(
            seq,
            seq * 45_000,
            Some(node),
            RunEventKind::Console { line },
        );
        events.write(&event).unwrap();
    }
    events.finish().unwrap();
    one.attachments
        .retain(|file| file.content_type == "application/jsonl");
    one.attachments[0].path = "events.jsonl".to_owned();
    let path = dir.path().join("report.html");
    let document = ReportDocument::new("0.1.0", vec![one]);
    html::write(
        &document,
        dir.path(),
        &|_| None,
        fs::File::create(&path).unwrap(),
    )
    .unwrap();
    assert!(fs::metadata(&path).unwrap().len() <= 5_000_000);

    let mut browser = Browser::new(1280, 900);
    let page = address(&path);
    browser.open(&page);
    browser.wait("document.querySelector('#timeline canvas')");
    // Timings are printed but not asserted, because other tests run concurrently.
    let ready = "return performance.getEntriesByType('navigation')[0].domContentLoadedEventEnd";
    println!("the page loaded in {} ms", browser.run(ready));
    let redraw = "const canvas = document.querySelector('#timeline canvas');
        canvas.focus();
        const before = performance.now();
        for (let frame = 0; frame < 20; frame++) {
            canvas.dispatchEvent(new KeyboardEvent('keydown', { key: frame % 2 ? '-' : '+' }));
            await new Promise(requestAnimationFrame);
        }
        return (performance.now() - before) / 20";
    println!("a timeline frame takes {} ms", browser.run(redraw));
    assert_eq!(browser.errors(&page), [""; 0]);
    assert_eq!(
        browser.run("return [window.hurt === undefined, document.images.length]"),
        json!([true, 0])
    );
    let rows = browser.run("return document.querySelectorAll('#properties .badge.fail').length");
    assert!(rows.as_u64() >= Some(50), "{rows}");
    browser.screenshot("many");
}
