//! Whether the exact engine has its JIT on this host, and gives the same hashes as on others.

use chaosrun_vmm::{CodeProtection, HostAgreement, InstructionGroup};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct PortabilityDiagnosis {
    /// How many times JIT code is mapped. With 0, only the interpreter runs.
    code_mappings: u8,
    same_hashes: bool,
    /// The groups of instructions with other results than on other hosts.
    different: Vec<&'static str>,
    /// Whether `--interpret` avoids all differences.
    same_when_interpreted: bool,
}

impl PortabilityDiagnosis {
    pub fn run() -> Self {
        Self::new(CodeProtection::of_host(), InstructionGroup::check)
    }

    fn new(
        protection: Option<CodeProtection>,
        check: impl Fn(InstructionGroup) -> HostAgreement,
    ) -> Self {
        let results = InstructionGroup::ALL.map(|group| (group, check(group)));
        let different = results
            .iter()
            .filter(|(_, agreement)| *agreement != HostAgreement::Same);
        let different = Vec::from_iter(different.map(|(group, _)| match group {
            InstructionGroup::Integer => "integer",
            InstructionGroup::IntegerVector => "integer vector",
            InstructionGroup::FloatingPoint => "floating point",
        }));
        Self {
            code_mappings: match protection {
                Some(CodeProtection::TwoMappings) => 2,
                Some(CodeProtection::OneMapping) => 1,
                None => 0,
            },
            same_hashes: different.is_empty(),
            different,
            same_when_interpreted: results
                .iter()
                .all(|(_, agreement)| *agreement != HostAgreement::Different),
        }
    }

    pub fn render(&self) -> String {
        let jit = match self.code_mappings {
            0 => "no: the host refuses executable memory, so only the interpreter runs",
            1 => "yes, in writable memory, because this host translates x86 itself",
            _ => "yes",
        };
        let advice = match self.same_when_interpreted {
            true => "use `--interpret`",
            false => "a run that depends on them replays only on such a host",
        };
        let hashes = match self.same_hashes {
            true => "yes".to_owned(),
            false => format!(
                "NOT always: some instructions give other results or flags\n{0:23}({1});\n{0:23}{advice}",
                "",
                self.different.join(", ")
            ),
        };
        format!(
            "\nthe exact engine on this host\n  JIT:                 {jit}\n  hashes as on others: {hashes}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_named_with_their_remedy() {
        let render = |floats| {
            let check = |group| match group {
                InstructionGroup::FloatingPoint => floats,
                _ => HostAgreement::Same,
            };
            PortabilityDiagnosis::new(Some(CodeProtection::OneMapping), check).render()
        };
        assert!(render(HostAgreement::Same).ends_with("hashes as on others: yes\n"));
        assert!(render(HostAgreement::OnlyInterpreted).ends_with("use `--interpret`\n"));
        let text = render(HostAgreement::Different);
        assert!(
            text.contains("(floating point)") && !text.contains("--interpret"),
            "{text}"
        );
    }
}
