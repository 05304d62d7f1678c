//! Hints for the report, from console messages that point to a mistake in a node's configuration.

use std::sync::LazyLock;

use regex::bytes::Regex;

use crate::outcome::model::Verdict;
use crate::plan::Plan;
use crate::run::{RunEndReason, RunOutcome};
use crate::scenario::units;

/// The limit on init's warnings that become notes.
const MAX_WARNINGS: usize = 4;

/// Matches errors about a certificate or token that is not yet valid, as worded by OpenSSL, Go,
/// GnuTLS, NSS, Java, rustls, Node.js, mbed TLS and JWT libraries.
static NOT_YET_VALID: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"not[ _]?yet[ _]?(valid|activated)|not[ _]?valid[ _]?(yet|before)|NotBefore: ",
        r"|validity starts in the future|used before issued",
    ))
});

/// Matches errors about an expired certificate, which a `date` that is too late causes.
static EXPIRED: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"cert(ificate)?[ _]?(has[ _])?expired|peer certificate: Expired"));

/// Matches the errors of shells and `env` about a word that ends with a carriage return.
static CARRIAGE_RETURN: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(\r|\\r|\^M)('|\xe2\x80\x99)?: (not found|command not found|bad interpreter|No such file)",
    )
});

static INIT_WARNING: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"init: (warning: |can't (start|mount|go to) )[^\r\n]{1,300}"));

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?i-u){text}")).expect("the tests compile every pattern")
}

/// Returns init's warnings and, for a run that did not pass, hints at the likely causes.
pub(crate) fn console_hints(plan: &Plan, outcome: &RunOutcome) -> Vec<String> {
    let mut verdicts = outcome.results.iter().map(|result| result.verdict);
    let passed =
        outcome.end == RunEndReason::Complete && verdicts.all(|verdict| verdict == Verdict::Pass);
    let nodes = plan.nodes.iter().zip(&outcome.consoles);
    let consoles = nodes.map(|(node, text)| ConsoleText {
        node: &node.name,
        date_ns: node.clock.date_ns,
        text,
    });
    let consoles: Vec<_> = consoles.collect();
    let mut notes = if passed { Vec::new() } else { hints(&consoles) };
    notes.extend(init_warnings(&consoles));
    notes
}

struct ConsoleText<'a> {
    node: &'a str,
    date_ns: i64,
    text: &'a [u8],
}

fn hints(consoles: &[ConsoleText<'_>]) -> Vec<String> {
    let first = |pattern: &Regex| {
        consoles
            .iter()
            .find(|console| pattern.is_match(console.text))
    };
    let mut hints = Vec::new();
    let early = first(&NOT_YET_VALID).map(|console| (console, "is not yet valid"));
    if let Some((console, problem)) = early.or_else(|| Some((first(&EXPIRED)?, "has expired"))) {
        hints.push(format!(
            "the console of {} says that a certificate or token {problem}, and the node's clock starts at \
             {}; set the scenario's `date` to a day on which it is valid, as in `date \"YYYY-MM-DD\"`",
            console.node,
            units::date(console.date_ns)
        ));
    }
    if let Some(ConsoleText { node, .. }) = first(&CARRIAGE_RETURN) {
        hints.push(format!(
            "the console of {node} shows a command that ends with a carriage return: a script has CRLF \
             line ends; convert it to LF"
        ));
    }
    hints
}

fn init_warnings(consoles: &[ConsoleText<'_>]) -> Vec<String> {
    let mut hints = Vec::new();
    // Replicas and restarts repeat the same warning.
    let mut seen: Vec<&[u8]> = Vec::new();
    for ConsoleText { node, text, .. } in consoles {
        for found in INIT_WARNING.find_iter(text) {
            if seen.len() < MAX_WARNINGS && !seen.contains(&found.as_bytes()) {
                seen.push(found.as_bytes());
                hints.push(format!(
                    "on {node}, {}",
                    String::from_utf8_lossy(found.as_bytes())
                ));
            }
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hints_for(text: &str) -> Vec<String> {
        let console = |node| ConsoleText {
            node,
            date_ns: 86_400_000_000_000,
            text: text.as_bytes(),
        };
        let consoles = [console("a"), console("b")];
        [hints(&consoles), init_warnings(&consoles)].concat()
    }

    #[test]
    fn validity_errors_of_common_libraries_point_to_the_date_key() {
        for message in [
            "verify error:num=9:certificate is not yet valid",
            "x509: certificate has expired or is not yet valid: current time",
            "The certificate chain uses not yet valid certificate.",
            "java.security.cert.CertificateNotYetValidException: NotBefore: Fri",
            "invalid peer certificate: NotValidYet",
            "invalid peer certificate: certificate not valid yet: verification time",
            "code: 'CERT_NOT_YET_VALID'",
            "The certificate validity starts in the future",
        ] {
            let hints = hints_for(message);
            assert_eq!(hints.len(), 1, "{message}");
            let parts = ["of a ", "not yet valid", "1970-01-02", "`date`"];
            assert!(
                parts.iter().all(|part| hints[0].contains(part)),
                "{hints:?}"
            );
        }
        assert!(hints_for("certificate has expired")[0].contains("has expired"));
    }

    #[test]
    fn carriage_returns_in_commands_point_to_line_ends() {
        for message in [
            "/a.sh: line 2: \r: not found\r\n",
            "a.sh: line 2: $'\\r': command not found\r\n",
            "env: can't execute 'python3\r': No such file or directory\r\n",
            "/bin/sh^M: bad interpreter\r\n",
        ] {
            assert!(hints_for(message)[0].contains("CRLF"), "{message}");
        }
    }

    #[test]
    fn warnings_of_init_are_repeated_once_and_their_number_is_limited() {
        let hints = hints_for(&"init: warning: `x` is odd\r\n".repeat(3));
        assert_eq!(hints, ["on a, init: warning: `x` is odd"]);
        let many: Vec<String> = (0..99).map(|n| format!("init: can't start p{n}")).collect();
        assert_eq!(hints_for(&many.join("\n")).len(), MAX_WARNINGS);
    }

    #[test]
    fn ordinary_errors_get_no_hint() {
        let console = "sh: x: not found\r\nlease expired\r\nthe input is not valid\r\n";
        assert_eq!(hints_for(console), [""; 0]);
    }
}
