//! Formatting of a fault's resolved parameters in the syntax of the scenario language.

use chaosrun_chance::Chance;
use chaosrun_vmm::trace::CallPhase;

use super::FaultCall;
use crate::outcome::TriggeringCall;
use crate::outcome::event::InjectedFault;
use crate::plan::model::DurationRange;
use crate::scenario::units::duration;

/// A parameter of a fault's event: a key of the scenario language and its value.
pub(super) type FaultDetail = (&'static str, serde_json::Value);

pub(super) fn signed(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    format!("{sign}{}", duration(ns.unsigned_abs()))
}

pub(super) fn range(range: &DurationRange) -> String {
    if range.min_ns == range.max_ns {
        return duration(range.min_ns);
    }
    format!("{}..{}", duration(range.min_ns), duration(range.max_ns))
}

pub(super) fn ratio(chance: Chance) -> String {
    // Millionths of a percent, which is finer than the scenario parser accepts.
    let scaled = u128::from(chance.num()) * 100_000_000 / u128::from(chance.den());
    let text = format!("{}.{:06}", scaled / 1_000_000, scaled % 1_000_000);
    format!("{}%", text.trim_end_matches('0').trim_end_matches('.'))
}

/// The system call at which a logged fault was injected, if any.
pub fn triggering_call(fault: &InjectedFault) -> Option<TriggeringCall> {
    let own = FaultCall::of(fault).filter(|call| !call.is_edge())?;
    let mut call = TriggeringCall::default();
    call.syscall = own.syscall;
    call.after = own.phase == CallPhase::After;
    call.program = own.program;
    call.file = own.file;
    call.port = own.port;
    Some(call)
}

/// Renders a logged fault as one line of a KDL scenario, inside its trigger if that was a system call.
#[must_use]
pub fn fault_to_kdl(fault: &InjectedFault) -> String {
    let node = crate::kdl_writer::fault(fault);
    match FaultCall::for_scenario(fault) {
        Some(call) => FaultCall {
            site: if call.is_edge() { call.site } else { None },
            ..call
        }
        .to_kdl()
        .child(node)
        .inline()
        .to_string(),
        None => node.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_and_ratios_are_exact() {
        assert_eq!(signed(-2_000), "-2us");
        assert_eq!(ratio(Chance::new(1, 3)), "33.333333%");
        assert_eq!(ratio(Chance::new(1, 1)), "100%");
    }

    #[test]
    fn a_fault_reads_like_a_line_of_a_scenario() {
        let kill = InjectedFault::new("kill", "node", &["n1"]).with("restart-after", "500ms");
        assert_eq!(fault_to_kdl(&kill), r#"kill "n1" restart-after="500ms""#);
        let loss = InjectedFault::new("loss", "network", &["n1", "n2"]).with("chance", "5%");
        assert_eq!(fault_to_kdl(&loss), r#"loss from="n1,n2" chance="5%""#);
        let sides = serde_json::json!([["n1"], ["n2", "n3"]]);
        let cut = InjectedFault::new("partition", "network", &["n1", "n2", "n3"])
            .lasting(3_000_000_000)
            .with("sides", sides)
            .with("one_way", true);
        assert_eq!(
            fault_to_kdl(&cut),
            r#"partition one-way=#true for="3s" { side "n1"; side "n2" "n3" }"#
        );
    }
}
