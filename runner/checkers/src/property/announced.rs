//! The check of a history whose client says what model it has, as Maelstrom's client does. It needs no
//! property, so it also applies if a script starts that client.

use chaosrun_language::plan::model::Plan;
use chaosrun_language::plan::property::HistoryModel;
use chaosrun_protocol::setup::REGISTERS_EVENT;

use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::linearizable::LinearizableChecker;
use super::observation::{Observation, ObservationKind};

const MAX_NAME_BYTES: usize = 128;

#[derive(Debug, Clone)]
pub(super) struct AnnouncedHistory {
    /// The histories that the scenario's own properties check.
    declared: Vec<String>,
    /// The checker of the first other one that was announced.
    checker: Option<LinearizableChecker>,
}

impl AnnouncedHistory {
    pub fn new(plan: &Plan) -> Self {
        let declared = plan
            .properties
            .iter()
            .filter_map(|property| property.check.history());
        Self {
            declared: declared.map(str::to_owned).collect(),
            checker: None,
        }
    }
}

impl Checker for AnnouncedHistory {
    fn observe(&mut self, observation: &Observation<'_>) {
        if let Some(checker) = &mut self.checker {
            checker.observe(observation);
        } else if let ObservationKind::Event { name, details } = &observation.kind
            && name == REGISTERS_EVENT
            && let Some(history) = details["history"]
                .as_str()
                .filter(|it| it.len() <= MAX_NAME_BYTES)
            && self.declared.iter().all(|declared| declared != history)
        {
            let name = format!("linearizable: {history}");
            self.checker = Some(LinearizableChecker::new(
                &name,
                history,
                HistoryModel::CasRegister,
            ));
        }
    }

    fn has_failed(&self) -> bool {
        self.checker.as_ref().is_some_and(Checker::has_failed)
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        self.checker
            .iter_mut()
            .flat_map(|checker| checker.finish(end))
            .collect()
    }
}
