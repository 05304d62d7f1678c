//! Names the function and line of the system calls at which a finding's faults struck.

use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_outcome::outcome::finding::FaultStep;
use chaosrun_outcome::outcome::text;

use crate::debug::session::{DebugSession, StackFrame};

/// Each step costs a part of a replay.
const MAX_STEPS: usize = 4;
/// Where the sources of standard libraries and dependencies lie.
const LIBRARY_PATHS: [&str; 5] = ["/rustc/", "library/", "/usr/", "/.cargo/", "/pkg/mod/"];

/// Adds the caller to the description of the last steps, if their programs have debug information. `is_own`
/// says whether a file is among the scenario's sources.
pub(super) fn name_callers(
    session: &mut DebugSession<'_>,
    steps: &mut [FaultStep],
    is_own: impl Fn(&str) -> bool,
) {
    for step in steps
        .iter_mut()
        .rev()
        .filter(|step| step.call.is_some())
        .take(MAX_STEPS)
    {
        let frames = frames_at(session, step.at_ns).unwrap_or_default();
        if let Some(caller) = choose_caller(&frames, &is_own) {
            step.description = format!("{}, in {caller}", step.description);
        }
    }
}

/// The backtrace of the thread that a trap has stopped for the fault at `at_ns`.
fn frames_at(session: &mut DebugSession<'_>, at_ns: u64) -> Option<Vec<StackFrame>> {
    let node = session
        .outcome()
        .events
        .iter()
        .find_map(|event| match &event.kind {
            RunEventKind::Fault(record) if event.vtime_ns == at_ns => Some(
                record.fault.details.named.get("call")?["node"]
                    .as_str()?
                    .to_owned(),
            ),
            _ => None,
        })?;
    session.stack_at_trap(&node, at_ns).ok()
}

/// The innermost frame in the user's sources, or else outside the usual libraries.
fn choose_caller(frames: &[StackFrame], is_own: impl Fn(&str) -> bool) -> Option<String> {
    let mut places = frames.iter().filter_map(|frame| {
        let place = frame.place.as_deref()?;
        Some((frame.function.as_deref()?, place.rsplit_once(':')?.0, place))
    });
    let own = places.clone().find(|(_, file, _)| is_own(file));
    let is_library = |file: &str| LIBRARY_PATHS.iter().any(|path| file.contains(path));
    let (function, _, place) = own.or_else(|| places.find(|(_, file, _)| !is_library(file)))?;
    let short_place = place.rsplit('/').next().unwrap_or(place);
    Some(format!(
        "{} ({})",
        text::line(function, 80),
        text::line(short_place, 60)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_is_the_innermost_frame_of_the_users_code() {
        let frame = |function: &str, place: &str| StackFrame {
            address: String::new(),
            function: Some(function.to_owned()),
            place: Some(place.to_owned()),
        };
        let frames = [
            frame("os.(*File).Sync", "/usr/lib/go/src/os/file.go:9"),
            frame("wal.Append", "/build/wal/wal.go:70"),
            frame("main.put", "/build/main.go:12"),
        ];
        assert_eq!(
            choose_caller(&frames, |_| false).unwrap(),
            "wal.Append (wal.go:70)"
        );
        assert_eq!(
            choose_caller(&frames, |file| file.ends_with("main.go")).unwrap(),
            "main.put (main.go:12)"
        );
        assert_eq!(choose_caller(&frames[..1], |_| false), None);
    }
}
