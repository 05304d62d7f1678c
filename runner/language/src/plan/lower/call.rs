//! Lowering of the triggers `before syscall=`, `after syscall=` and `after edge=`.

use super::Lowerer;
use super::fault::FaultWindow;
use crate::plan::fault::{CallTrigger, FaultTrigger, InjectableError};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::suggest::one_of;

const SOCKET_CALLS: [&str; 4] = ["send", "receive", "connect", "accept"];

impl Lowerer<'_> {
    /// Reads a glob pattern, which must start with one of `prefixes`.
    pub(in crate::plan) fn glob(
        &mut self,
        block: &ScenarioBlock,
        key: &str,
        prefixes: &[&str],
    ) -> Option<String> {
        let text = block.text(key)?;
        let problem = match glob::Pattern::new(text) {
            Err(error) => error.msg,
            Ok(_) if !prefixes.iter().any(|prefix| text.starts_with(prefix)) => {
                "matches no absolute path"
            }
            Ok(_) => return Some(text.to_owned()),
        };
        let diag = Diag::error(
            codes::OUT_OF_RANGE,
            format!("`{key}` is not a usable glob pattern"),
        );
        self.push(
            diag.label(block.span_of(key), problem)
                .help("write a pattern such as \"/data/*.log\""),
        );
        None
    }

    /// Reports each of `keys` that the block has.
    pub(in crate::plan) fn reject_keys(
        &mut self,
        block: &ScenarioBlock,
        keys: &[&str],
        reason: &str,
    ) {
        for key in keys.iter().filter(|key| block.has(key)) {
            let diag = Diag::error(codes::CONFLICTING_KEYS, format!("`{key}` {reason}"));
            self.push(
                diag.label(block.span_of(key), "not allowed here")
                    .help(format!("remove `{key}`")),
            );
        }
    }

    /// Lowers a trigger, and returns it with its label for default fault names.
    pub(super) fn call_trigger(
        &mut self,
        block: &ScenarioBlock,
        window: &FaultWindow,
    ) -> Option<(FaultTrigger, String)> {
        let after = block.section.name == "after";
        let start_ns = block.amount("start")?;
        if !self.check_in_window("`start`", start_ns, block.span_of("start"), window) {
            return None;
        }
        let mut trigger = CallTrigger {
            syscalls: block
                .texts("syscall")
                .into_iter()
                .map(|name| name.value)
                .collect(),
            after,
            flush: if after {
                None
            } else {
                block.unsigned("flush").map(|flush| flush as u8)
            },
            program: self.glob(block, "program", &[""]),
            file: self.glob(block, "file", &["/", "*"]),
            port: block.unsigned("port").map(|port| port as u16),
            site: block.unsigned("site").map(|site| site as u32),
            nth: block.unsigned("nth")?,
            start_ns,
            on: {
                let on = self.nodes_of(block, "on")?;
                self.without_workload_node(on, block.span_of("on"))?
            },
            times: block.unsigned("times")?,
        };
        self.check_call_keys(block, &trigger);
        if let Some(edge) = after.then(|| block.unsigned("edge")).flatten() {
            self.reject_keys(
                block,
                &["syscall", "file", "port", "site"],
                "can't be combined with `edge`",
            );
            trigger.syscalls = vec!["edge".to_owned()];
            trigger.site = Some(edge as u32);
        }
        let label = format!("@{} {}", block.section.name, trigger.syscalls.join(","));
        Some((FaultTrigger::Call(trigger), label))
    }

    /// Reports keys and faults that can never apply to the trigger's calls.
    fn check_call_keys(&mut self, block: &ScenarioBlock, trigger: &CallTrigger) {
        if trigger.after {
            self.reject_keys(
                block,
                &["event", "console", "fault", "role", "delay"],
                match block.has("edge") {
                    true => "can't be combined with `edge`",
                    false => "can't be combined with `syscall`",
                },
            );
            self.reject_keys(
                block,
                &["call-error"],
                "is too late after a call; use `before`",
            );
        }
        if trigger.flush.is_some() {
            self.reject_keys(
                block,
                &["call-hold", "call-error"],
                "can't be combined with `flush`",
            );
        }
        for call in trigger.syscalls.iter().map(String::as_str) {
            let reason = format!("does not apply to `{call}`");
            let key = if SOCKET_CALLS.contains(&call) {
                "file"
            } else {
                "port"
            };
            self.reject_keys(block, &[key], &reason);
            if trigger.after && ["store", "partial-write"].contains(&call) {
                self.reject_keys(
                    block,
                    &["syscall"],
                    &format!("can be `{call}` only in `before`"),
                );
            }
            if trigger.flush.is_some() && !call.ends_with("sync") && call != "write" {
                self.reject_keys(block, &["flush"], &reason);
            }
            for fault in block.blocks("call-error") {
                if let Some(error) = fault.text("error").and_then(InjectableError::from_name)
                    && !error.triggered_calls(self.model).contains(&call)
                {
                    let diag = Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!("`{}` {reason}", error.name),
                    );
                    let help = format!(
                        "inject it into {}",
                        one_of(error.triggered_calls(self.model))
                    );
                    self.push(
                        diag.label(fault.span_of("error"), "not an error of this call")
                            .help(help),
                    );
                }
            }
        }
    }
}
