//! Golden hash chains: a set of guests must pass through the same states on every host, both
//! interpreted and JIT-compiled.
//!
//! Other tests compare the emulator with itself or with the host CPU. These compare hosts with each
//! other, through the checked-in `tests/golden/chains.txt`. Each link is a hash of the registers
//! and RAM, taken every [`chain::STEP`] instructions. Caches are excluded, so a larger TLB would
//! change no link.
//!
//! `CHAOSRUN_WRITE_GOLDEN=1` regenerates the file instead of comparing it, as `just golden` does.
//! Do that only after an intended change to the guests or to an instruction's behavior.
//!
//! ```text
//! CHAOSRUN_WRITE_GOLDEN=1 cargo test-system golden::
//! ```

mod chain;
mod guests;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use chain::{ChainLink, STEP};
use guests::GUESTS;

/// The JIT thresholds to test; 0 disables the JIT.
const COMPILE_AFTER: [u8; 3] = [0, 1, 24];

/// The chains, by the names of their guests.
type Chains = BTreeMap<String, Vec<String>>;

fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/chains.txt")
}

/// Formats the chains with one line per guest and one per link.
fn format_chains(chains: &Chains) -> String {
    let mut text = String::new();
    for (name, links) in chains {
        writeln!(text, "{name}").unwrap();
        for link in links {
            writeln!(text, "  {link}").unwrap();
        }
    }
    text
}

fn read(text: &str) -> Chains {
    let mut chains = Chains::new();
    let mut links: Option<&mut Vec<String>> = None;
    for line in text.lines() {
        match (line.strip_prefix("  "), &mut links) {
            (Some(link), Some(links)) => links.push(link.to_owned()),
            (Some(_), None) => panic!("{}: a link before the first guest name", file().display()),
            (None, _) => links = Some(chains.entry(line.to_owned()).or_default()),
        }
    }
    chains
}

/// Describes the first link that differs.
fn difference(name: &str, golden: &[String], links: &[ChainLink]) -> Option<String> {
    let same = golden.iter().zip(links);
    let same = same.take_while(|(golden, link)| **golden == link.to_string());
    let position = same.count();
    let Some(link) = links.get(position) else {
        let more = golden.len() > links.len();
        return more.then(|| format!("{name}: it ends after {} links", links.len()));
    };
    let place = if link.retired == 0 {
        "at its start: the guest itself has changed".to_owned()
    } else {
        let from = link.retired.saturating_sub(STEP);
        format!("after instruction {from} and before {}", link.retired)
    };
    let (program, found) = (link.program, golden.get(position));
    let expected = found.map_or("the end", String::as_str);
    Some(format!(
        "{name}: link {position} is \"{link}\" instead of \"{expected}\": program {program} differs {place}"
    ))
}

#[test]
fn hash_chains_match_the_golden_file() {
    let golden = read(&fs::read_to_string(file()).unwrap_or_default());
    let mut chains = Chains::new();
    let mut wrong = Vec::new();
    for (name, guest) in GUESTS {
        for after in COMPILE_AFTER {
            let links = chain::of(*guest, after);
            let texts = links.iter().map(ChainLink::to_string).collect();
            // The interpreter's chain is the one that is written.
            let chain = chains.entry((*name).to_owned()).or_insert(texts);
            let expected = golden.get(*name).unwrap_or(chain);
            let how = match after {
                0 => format!("{name}, interpreted"),
                _ => format!("{name}, compiled after {after} executions"),
            };
            wrong.extend(difference(&how, expected, &links));
        }
    }
    if std::env::var_os("CHAOSRUN_WRITE_GOLDEN").is_some() {
        fs::write(file(), format_chains(&chains)).unwrap();
        return;
    }
    let names = |chains: &Chains| chains.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&golden), names(&chains), "the guests of chains.txt");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn chain_file_round_trips() {
    let link = |n: u64| format!("0 {n} 00000000000000ff");
    let chains = Chains::from([
        ("a".to_owned(), vec![link(1), link(2)]),
        ("b".to_owned(), vec![link(3)]),
    ]);
    assert_eq!(read(&format_chains(&chains)), chains);
}

#[test]
fn the_first_link_that_differs_is_named() {
    let links = [0, STEP, 2 * STEP].map(|retired| ChainLink {
        program: 1,
        retired,
        hash: retired,
    });
    let mut golden: Vec<_> = links.iter().map(ChainLink::to_string).collect();
    assert_eq!(difference("a", &golden, &links), None);
    let shorter = difference("a", &golden, &links[..2]).unwrap();
    assert!(shorter.contains("ends after 2 links"), "{shorter}");
    golden[1].push('0');
    let message = difference("a", &golden, &links).unwrap();
    assert!(message.contains("link 1"), "{message}");
    assert!(
        message.contains("after instruction 0 and before 400"),
        "{message}"
    );
    golden[0].push('0');
    let message = difference("a", &golden, &links).unwrap();
    assert!(message.contains("the guest itself"), "{message}");
}
