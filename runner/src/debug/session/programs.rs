//! The `run` command and the shell, which run programs in a copy of a node.

use std::borrow::Cow;

use chaosrun_outcome::outcome::text;
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_simulator::guest_exec::{CommandOutput, encode_request, run};
use chaosrun_vmm::world::{PowerState, World, WorldCommand, WorldError};
use serde_json::json;

use super::guest_calls::GuestCaller;
use super::{DebugError, DebugOutput, DebugSession};

/// A script that runs one shell line and saves the environment and working directory for the next.
/// Each line is a separate command from the host, so no shell process persists.
const SHELL: &str = r#"state=/run/chaosrun/shell
[ -f $state ] && . $state && cd "$PWD"
eval "$1"
code=$?
export PWD
export -p > $state
exit $code"#;
/// The time limit of a command in a guest, in nanoseconds of virtual time.
const COMMAND_TIMEOUT_NS: u64 = 10_000_000_000;
/// Where busybox is put on a node that lacks a program.
const BUSYBOX: &str = "/run/chaosrun/busybox";

impl DebugSession<'_> {
    /// The `run` command: runs a program on a node in a copy of the cluster, and discards the copy.
    pub(super) fn run(
        &mut self,
        node: &str,
        command: &[String],
    ) -> Result<DebugOutput, DebugError> {
        let (index, busybox) = (self.node(node)?, self.busybox);
        let output = self
            .timeline
            .with_scratch_world(|world| run_on(world, index, command, busybox))?;
        format_output(&output, false)
    }

    /// Runs one shell line on a node in a copy of the cluster. Files, variables and the working
    /// directory persist for the next line. The recorded run is unchanged.
    ///
    /// # Errors
    /// The node does not exist, the shell did not start or finish, or the simulation failed.
    pub fn shell(&mut self, node: &str, line: &str) -> Result<DebugOutput, DebugError> {
        let (index, busybox) = (self.node(node)?, self.busybox);
        let command = ["sh", "-c", SHELL, "sh", line].map(str::to_owned);
        format_output(
            &self
                .timeline
                .divert(|world| run_on(world, index, &command, busybox))?,
            true,
        )
    }
}

/// Runs the node's own program, or else the busybox applet of that name.
fn run_on(
    world: &mut World,
    node: usize,
    command: &[String],
    busybox: Option<&[u8]>,
) -> Result<CommandOutput, WorldError> {
    if world.status(node) == Some(PowerState::Down) {
        return Ok(CommandOutput::not_started(
            "the node is down; `chaosrun files` can read its disks",
        ));
    }
    world.command(WorldCommand::Resume { node })?;
    let attempt = |world: &mut World, command| {
        run(
            world,
            node,
            encode_request(command),
            COMMAND_TIMEOUT_NS,
            &|_| false,
        )
    };
    let own = attempt(world, command)?;
    let Some(busybox) = busybox.filter(|_| own.failed_to_start() && !command[0].contains('/'))
    else {
        return Ok(own);
    };
    let applet = [&[BUSYBOX.to_owned()], command].concat();
    let mut output = attempt(world, &applet)?;
    if output.failed_to_start() {
        output = match GuestCaller::spawn(world, node)
            .and_then(|caller| caller.install(BUSYBOX, busybox))
        {
            Ok(()) => attempt(world, &applet)?,
            Err(why) => {
                CommandOutput::not_started(&format!("cannot copy busybox to the node: {why}"))
            }
        };
    }
    let is_unknown = output
        .lines()
        .eq([format!("{}: applet not found", command[0])]);
    Ok(if is_unknown { own } else { output })
}

/// Formats a command's output and exit status. In a shell, a successful status is omitted.
fn format_output(output: &CommandOutput, in_shell: bool) -> Result<DebugOutput, DebugError> {
    let lines: Vec<Cow<'_, str>> = output.lines().collect();
    let mut out: String = lines
        .iter()
        .map(|line| text::short_line(line) + "\n")
        .collect();
    match &output.end {
        Some(end) if output.failed_to_start() => return Err(DebugError::unavailable(end)),
        Some(_) if in_shell && output.exit_code() == Some(0) => {}
        Some(end) => out.push_str(&format!("[{end}]\n")),
        None => {
            return Err(DebugError::unavailable(format!(
                "{out}the command did not finish within {}, or the node does not use chaosrun's init",
                human_duration(COMMAND_TIMEOUT_NS)
            )));
        }
    }
    Ok(DebugOutput::new(
        out,
        json!({ "lines": lines, "end": output.end, "exit_code": output.exit_code() }),
    ))
}
