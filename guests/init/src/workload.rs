//! One program under supervision.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use chaosrun_protocol::node::{self, Ready, Restart};
use chaosrun_protocol::port::COVERAGE_PORT;
use chaosrun_protocol::port::MARKER;
use chaosrun_protocol::{InitReport, Message};

use crate::family::{self, PASSES, Progress, Stopped};
use crate::kcov;
use crate::keeper::{Keeper, News};
use crate::launch::Launcher;
use crate::lines::Lines;
use crate::notify::{self, Notify};
use crate::output::Output;
use crate::probe::Probe;
use crate::report;
use crate::sys::{self, End};

/// The time from a death to the restart by policy. It doubles with each life shorter than a second, so
/// that a program that fails at once does not fill the console.
const FIRST_DELAY_NS: u64 = 100_000_000;
const MAX_DOUBLINGS: u32 = 6;
const SHORT_LIFE_NS: u64 = 1_000_000_000;
/// When those are looked at again that have not ended or stood still at once.
const AGAIN_NS: u64 = 10_000_000;

/// What each program is told.
pub const ENVIRONMENT: [(&str, &str); 3] = [
    (
        "PATH",
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/.chaosrun/bin",
    ),
    ("HOME", "/"),
    ("TERM", "linux"),
];

/// What a workload is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It starts at this time, or when the last of what was left of it has ended.
    Waiting {
        at_ns: u64,
    },
    Running {
        pid: libc::pid_t,
        since_ns: u64,
    },
    Ended,
}

/// Who wanted a process to end, and what is to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// Nobody.
    No,
    /// A command, which leaves the rest to the policy.
    Killed,
    /// A command of this number, which starts it again after this time.
    Restarted { after_ns: u64, by: u64 },
}

/// What holds a workload still.
#[derive(Debug, Default)]
struct Pause {
    /// The commands that paused it and are not undone.
    by: BTreeSet<u64>,
    stopped: Vec<Stopped>,
    /// Whether some did not stand still yet when it was last looked.
    more: bool,
}

/// A program under supervision.
#[derive(Debug)]
pub struct Workload {
    config: node::Workload,
    state: State,
    attempt: u32,
    short_lives: u32,
    asked: Asked,
    shares_console: bool,
    /// The number of the host's command that it is, if it is one. Nobody asks whether these run.
    errand: Option<u64>,
    outputs: Vec<Output>,
    /// What it says as lines of JSON; none if that can't be.
    lines: Option<Lines>,
    /// There until it is ready, if somebody has to look for that.
    probe: Option<Probe>,
    /// There if it says by itself that it is ready, as to systemd.
    notify: Option<Notify>,
    /// Whether it has been ready.
    was_ready: bool,
    /// Whether others have to be ready before it starts for the first time.
    waits: bool,
    /// There while anything lives that the program started.
    keeper: Option<Keeper>,
    /// Whether all of that has to end.
    clears: bool,
    /// When all of that is killed which has not ended by itself.
    patience_ends: Option<u64>,
    pause: Pause,
}

impl Workload {
    /// A program that starts at once.
    pub fn new(config: node::Workload, shares_console: bool) -> Self {
        Self {
            lines: None,
            probe: None,
            notify: None,
            was_ready: false,
            waits: !config.needs.is_empty(),
            config,
            state: State::Waiting { at_ns: 0 },
            attempt: 0,
            short_lives: 0,
            asked: Asked::No,
            shares_console,
            errand: None,
            outputs: Vec::new(),
            keeper: None,
            clears: false,
            patience_ends: None,
            pause: Pause::default(),
        }
    }

    /// A command of the host, which runs once.
    pub fn errand(config: node::Workload, number: u64) -> Self {
        Self {
            errand: Some(number),
            ..Self::new(config, true)
        }
    }

    /// Whether it has been ready, which is known of those that say how to find out.
    pub fn was_ready(&self) -> bool {
        self.was_ready
    }

    /// These have been ready, for which it may wait.
    pub fn know(&mut self, ready: &BTreeSet<String>) {
        self.waits &= !self.config.needs.iter().all(|name| ready.contains(name));
    }

    /// What it was started with.
    pub fn config(&self) -> &node::Workload {
        &self.config
    }

    /// Whether it is a command of the host of which nothing is left to come.
    pub fn is_done(&self) -> bool {
        self.errand.is_some()
            && self.has_ended()
            && self.keeper.is_none()
            && self.outputs.is_empty()
    }

    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// When there is something to do besides waiting for news, at the earliest.
    pub fn due(&self, now_ns: u64) -> Option<u64> {
        let again = (self.clears && self.keeper.is_some() || self.pause.more)
            .then(|| now_ns.saturating_add(AGAIN_NS));
        let start = match self.state {
            State::Waiting { at_ns } if self.keeper.is_none() && !self.waits => Some(at_ns),
            _ => None,
        };
        let probe = self.probe.as_ref().and_then(Probe::due);
        let due = again.into_iter().chain(start).chain(probe);
        due.chain(self.patience_ends).min()
    }

    /// Whether it does not run and will not.
    pub fn has_ended(&self) -> bool {
        self.state == State::Ended
    }

    /// What it says, if that does not go to the console directly.
    pub fn outputs(&mut self) -> &mut Vec<Output> {
        &mut self.outputs
    }

    /// What becomes readable when there is news of it.
    pub fn file(&self) -> Option<RawFd> {
        self.keeper.as_ref().map(Keeper::file)
    }

    /// What becomes readable when it says something as lines of JSON.
    pub fn lines_file(&self) -> Option<RawFd> {
        self.lines.as_ref().map(Lines::file)
    }

    /// Its pipe for lines of JSON.
    pub fn lines(&mut self) -> Option<&mut Lines> {
        self.lines.as_mut()
    }

    /// Whether a command of the host ended its last process.
    pub fn was_killed(&self) -> bool {
        self.asked != Asked::No
    }

    /// Passes on what it says in that way.
    pub fn take_lines(&mut self) {
        let pid = match self.state {
            State::Running { pid, .. } => pid,
            _ => 0,
        };
        for message in self.lines.as_mut().map(Lines::read).unwrap_or_default() {
            report::send_for(pid, message);
        }
    }

    /// What becomes readable when it tells something as to systemd.
    pub fn notify_file(&self) -> Option<RawFd> {
        self.notify.as_ref().map(Notify::file)
    }

    /// Takes notice of what it tells in that way.
    pub fn take_notice(&mut self) {
        let ready = self.notify.as_ref().is_some_and(Notify::read);
        self.is_ready(ready);
    }

    /// A child of init ended that may have looked whether this is ready.
    pub fn child_ended(&mut self, child: libc::pid_t, end: End) {
        let ready = self
            .probe
            .as_mut()
            .is_some_and(|probe| probe.ended(child, end));
        self.is_ready(ready);
    }

    /// Looks whether it is ready, if that is due.
    fn look(&mut self, now_ns: u64) {
        let is_due = |probe: &mut Probe| probe.due().is_some_and(|at| at <= now_ns);
        if let Some(mut probe) = self.probe.take_if(is_due) {
            let ready = probe.look(now_ns, |program| self.command(program));
            if let Some((program, error)) = probe.take_first_error() {
                let reason = Launcher::of(&self.config).explain(&program, &error);
                eprintln!(
                    "init: can't start the `ready` command of {} ({program}): {reason}",
                    self.name()
                );
            }
            self.probe = Some(probe);
            self.is_ready(ready);
        }
    }

    /// Says that it is ready, in its name, if it is.
    fn is_ready(&mut self, ready: bool) {
        if let State::Running { pid, .. } = self.state
            && ready
        {
            self.probe = None;
            self.was_ready = true;
            report::send_for(
                pid,
                Message::SetupComplete {
                    details: "{}".into(),
                },
            );
        }
    }

    /// Does what is due: it starts, and what has not ended or stood still yet is asked once more.
    pub fn attend(&mut self, now_ns: u64) {
        if self.patience_ends.is_some_and(|at| at <= now_ns) {
            self.clear();
        }
        if let Some(keeper) = self.keeper.as_ref().map(|keeper| keeper.pid) {
            if self.clears {
                family::kill(keeper, 1);
            } else if self.pause.more {
                self.pause.more =
                    family::stop(keeper, &mut self.pause.stopped, 1) == Progress::More;
            }
        } else if !self.waits && matches!(self.state, State::Waiting { at_ns } if at_ns <= now_ns) {
            self.start(now_ns);
        }
        self.look(now_ns);
    }

    /// Starts it. A program that cannot be started counts as one that failed.
    fn start(&mut self, now_ns: u64) {
        self.attempt += 1;
        self.asked = Asked::No;
        let process = self.config.name.clone();
        match self.spawn() {
            Ok(pid) => {
                self.state = State::Running {
                    pid,
                    since_ns: now_ns,
                };
                self.probe = self.config.ready.clone().and_then(Probe::new);
                report::send(InitReport::ProcessStarted {
                    process,
                    pid: pid as u32,
                    attempt: self.attempt,
                });
            }
            Err(error) => {
                let program = &self.config.program;
                let reason = Launcher::of(&self.config).explain(program, &error);
                eprintln!("init: can't start {process} ({program}): {reason}");
                report::send(InitReport::ProcessNotStarted { process, reason });
                self.end(End::Code(127), 0, now_ns);
            }
        }
    }

    fn spawn(&mut self) -> io::Result<libc::pid_t> {
        // Without the SDK's ports nothing that programs say reaches anybody.
        if self.lines.is_none() && Path::new(MARKER).exists() {
            // Several commands of the host may have the same name.
            let number = self.errand.map(|number| format!(".{number}"));
            let name = self.name().to_owned() + &number.unwrap_or_default();
            self.lines = report::attempt("make a pipe for lines of JSON", Lines::open(&name));
        }
        self.make_directory()?;
        let launcher = Launcher::of(&self.config);
        if let Some(warning) = launcher.check(&self.config.program, &self.config.args)? {
            eprintln!("init: warning: {warning}");
        }
        // What an earlier life told must not count.
        self.notify = None;
        if self.config.ready == Some(Ready::Notify) {
            self.notify = Some(Notify::open(self.name())?);
        }
        let config = &self.config;
        let mut command = self.command(&config.program);
        command.envs(
            self.notify
                .as_ref()
                .map(|notify| (notify::VARIABLE, notify.address())),
        );
        command.args(&config.args);
        let mut output = None;
        if self.shares_console {
            let (ours, writer) = Output::new(&config.name)?;
            command.stdout(writer.try_clone()?).stderr(writer);
            output = Some(ours);
        }
        // SAFETY: the function makes system calls only, which is allowed between fork and exec.
        unsafe { command.pre_exec(sys::become_leader) };
        let is_covered = config.covered;
        let (keeper, pid) = Keeper::start(move || {
            if is_covered && let Err(error) = sys::open_ports(COVERAGE_PORT.into(), 1) {
                eprintln!("init: `covered` needs a kernel with CONFIG_X86_IOPL_IOPERM: {error}");
            }
            if kcov::is_offered()
                && let Err(error) = kcov::trace(&mut command)
            {
                eprintln!("init: can't trace the kernel: {error}");
            }
            Ok(command.spawn()?.id() as libc::pid_t)
        })?;
        self.outputs.extend(output);
        self.keeper = Some(keeper);
        Ok(pid)
    }

    /// A command with its user, environment and directory.
    fn command(&self, program: &str) -> Command {
        let config = &self.config;
        let mut command = Command::new(program);
        command.env_clear().envs(ENVIRONMENT);
        if let Some(lines) = &self.lines {
            command.envs(lines.variables());
        }
        command.envs(&config.env).stdin(Stdio::null());
        command.current_dir(config.directory.as_deref().unwrap_or("/"));
        if let Some((user, group)) = config.user {
            command.uid(user).gid(group);
        }
        command
    }

    /// Makes the directory that it starts in, if that is not there.
    fn make_directory(&self) -> io::Result<()> {
        let Some(path) = self.config.directory.as_deref().map(Path::new) else {
            return Ok(());
        };
        if path.exists() {
            return Ok(());
        }
        fs::create_dir_all(path)?;
        match self.config.user {
            Some((user, group)) => std::os::unix::fs::chown(path, Some(user), Some(group)),
            None => Ok(()),
        }
    }

    /// Takes notice of what has become of it.
    pub fn take_news(&mut self, now_ns: u64) {
        match self.keeper.as_mut().map_or(News::None, Keeper::news) {
            News::None => {}
            News::Ended(end) => self.ended(end, now_ns),
            News::Gone => {
                // A keeper goes last, unless somebody killed it; what it kept is then init's, and nobody
                // knows whose it was.
                self.ended(End::Signal(libc::SIGKILL), now_ns);
                self.keeper = None;
                self.clears = false;
                self.pause = Pause::default();
            }
        }
    }

    /// Its process ended, if it was running.
    fn ended(&mut self, end: End, now_ns: u64) {
        let State::Running { pid, since_ns } = self.state else {
            return;
        };
        let asked = self.asked != Asked::No;
        self.end(end, now_ns.saturating_sub(since_ns), now_ns);
        if self.state != State::Ended {
            // Its descendants must not outlive it, or the next one would find its ports in use.
            self.clear();
        }
        let (code, signal) = match end {
            End::Code(code) => (Some(code), None),
            End::Signal(signal) => (None, Some(signal)),
        };
        report::send(InitReport::ProcessExited {
            process: self.config.name.clone(),
            pid: pid as u32,
            code,
            signal,
            asked,
            restarts: self.state != State::Ended,
        });
    }

    fn end(&mut self, end: End, lived_ns: u64, now_ns: u64) {
        self.probe = None;
        self.short_lives = if lived_ns < SHORT_LIFE_NS && self.asked == Asked::No {
            self.short_lives.saturating_add(1)
        } else {
            0
        };
        let delay = restart_delay(self.config.restart, end, self.asked, self.short_lives);
        self.state = delay.map_or(State::Ended, |delay| State::Waiting {
            at_ns: now_ns.saturating_add(delay),
        });
    }

    /// Kills all that there is of it.
    fn clear(&mut self) {
        self.patience_ends = None;
        if let Some(keeper) = &self.keeper {
            family::kill(keeper.pid, PASSES);
            self.clears = true;
        }
    }

    /// Whether anything lives that it started, and itself.
    fn lives(&self) -> bool {
        let keeper = self.keeper.as_ref().filter(|_| !self.clears);
        keeper.is_some_and(|keeper| family::lives(keeper.pid))
    }

    /// Stops it and all that it started, for the command of this number.
    ///
    /// # Errors
    /// If none of that lives.
    pub fn pause(&mut self, by: u64) -> Result<(), String> {
        if !self.lives() {
            return Err(self.not_running());
        }
        let Some(keeper) = &self.keeper else {
            return Err(self.not_running());
        };
        self.pause.by.insert(by);
        self.pause.more =
            family::stop(keeper.pid, &mut self.pause.stopped, PASSES) == Progress::More;
        Ok(())
    }

    /// Lets it go on, if that command paused it and no other does.
    pub fn resume(&mut self, of: u64) {
        if self.pause.by.remove(&of) && self.pause.by.is_empty() {
            family::go_on(&self.pause.stopped);
            self.pause = Pause::default();
        }
    }

    /// Kills it and all that it started; what follows is `asked`.
    ///
    /// # Errors
    /// If none of that lives.
    pub fn kill(&mut self, asked: Asked, now_ns: u64) -> Result<(), String> {
        if !self.lives() {
            return Err(self.not_running());
        }
        let asked = match self.errand {
            Some(_) => Asked::Killed,
            None => asked,
        };
        self.asked = asked;
        if self.state == State::Ended
            && let Asked::Restarted { after_ns, .. } = asked
        {
            self.state = State::Waiting {
                at_ns: now_ns.saturating_add(after_ns),
            };
        }
        self.clear();
        Ok(())
    }

    /// Ends it and all that it started, if anything of that lives, and starts it after the time. With a grace
    /// the program gets this signal first, and may end by itself for so many nanoseconds.
    pub fn restart(&mut self, asked: Asked, grace: Option<(i32, u64)>, now_ns: u64) {
        if self.errand.is_some() {
            let _ = self.kill(asked, now_ns);
            return;
        }
        if let State::Running { pid, .. } = self.state
            && let Some((signal, grace_ns)) = grace
            && sys::signal(pid, signal).is_ok()
        {
            self.asked = asked;
            self.patience_ends = Some(now_ns.saturating_add(grace_ns));
            return;
        }
        if self.kill(asked, now_ns).is_err()
            && let Asked::Restarted { after_ns, .. } = asked
        {
            self.asked = asked;
            self.state = State::Waiting {
                at_ns: now_ns.saturating_add(after_ns),
            };
        }
    }

    /// Starts it at once, if it waits for that because of the command of this number.
    pub fn start_now(&mut self, of: u64, now_ns: u64) {
        let Asked::Restarted { after_ns, by } = &mut self.asked else {
            return;
        };
        if *by == of {
            *after_ns = 0;
            if let State::Waiting { at_ns } = &mut self.state {
                *at_ns = (*at_ns).min(now_ns);
            }
        }
    }

    fn not_running(&self) -> String {
        format!("{} does not run", self.config.name)
    }
}

/// The time to the restart of a process that ended, if it is started again.
fn restart_delay(policy: Restart, end: End, asked: Asked, short_lives: u32) -> Option<u64> {
    if let Asked::Restarted { after_ns, .. } = asked {
        return Some(after_ns);
    }
    let again = match policy {
        Restart::Never => false,
        Restart::OnFailure => end != End::Code(0),
        Restart::Always => true,
    };
    again.then(|| FIRST_DELAY_NS << short_lives.saturating_sub(1).min(MAX_DOUBLINGS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED: End = End::Signal(9);

    #[test]
    fn policy_decides_about_restarts() {
        let restarts = |policy, end| restart_delay(policy, end, Asked::No, 0).is_some();
        assert!(!restarts(Restart::Never, KILLED));
        assert!(!restarts(Restart::OnFailure, End::Code(0)));
        assert!(restarts(Restart::OnFailure, End::Code(1)));
        assert!(restarts(Restart::OnFailure, KILLED));
        assert!(restarts(Restart::Always, End::Code(0)));
    }

    #[test]
    fn commands_overrule_the_policy() {
        let asked = Asked::Restarted { after_ns: 7, by: 1 };
        assert_eq!(restart_delay(Restart::Never, KILLED, asked, 3), Some(7));
        assert_eq!(
            restart_delay(Restart::Never, KILLED, Asked::Killed, 0),
            None
        );
        assert!(restart_delay(Restart::Always, KILLED, Asked::Killed, 0).is_some());
    }

    #[test]
    fn short_lives_delay_the_restart() {
        let delay = |lives| restart_delay(Restart::Always, KILLED, Asked::No, lives).unwrap();
        assert_eq!(delay(0), FIRST_DELAY_NS);
        assert_eq!(delay(1), FIRST_DELAY_NS);
        assert_eq!(delay(3), 4 * FIRST_DELAY_NS);
        assert_eq!(delay(u32::MAX), FIRST_DELAY_NS << MAX_DOUBLINGS);
    }
}
