//! Init's main loop: a single thread that polls for exits, output, timers, DNS queries and host
//! commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::rc::Rc;

use chaosrun_protocol::InitReport;
use chaosrun_protocol::control::{Action, Command};
use chaosrun_protocol::node;
use chaosrun_protocol::node::Nic;
use chaosrun_protocol::setup::STOPPED_SERVICES;
use chaosrun_protocol::setup::{
    CHECK_DISKS, ContainerSetup, MOVE_ADDRESSES, NodeSetup, SEND_DATAGRAM, START_PROGRAMS,
    SYNC_DISKS, WATCH_HEALTH, WATCH_PORTS, WRITE_BACK,
};

use crate::clock::RealtimeClock;
use crate::container::{self, ContainerRole};
use crate::control::ControlChannel;
use crate::disk_full::DiskFiller;
use crate::dns::DnsServer;
use crate::json_lines::OutputFiles;
use crate::memory::MemoryHolder;
use crate::network::AddressMoves;
use crate::output::ConsoleOutput;
use crate::ports::PortWatch;
use crate::service::{KillRequest, Service};
use crate::{disks, file_damage, report, sys, write_back};

/// The node's services, and the state of the faults that init injects.
#[derive(Debug)]
pub struct Supervisor {
    services: Vec<Service>,
    control: ControlChannel,
    holders: Vec<MemoryHolder>,
    disks: DiskFiller,
    clock: RealtimeClock,
    nics: Vec<Nic>,
    dns: Option<DnsServer>,
    children: Option<File>,
    reported_all_ended: bool,
    /// Whether the configuration has services, even if none could be started.
    expects_services: bool,
    reported_nothing_left: bool,
    setup: Rc<NodeSetup>,
    output_files: Option<OutputFiles>,
    awaits_start: bool,
    /// Whether services that are ready are probed again.
    watches_health: bool,
    ports: Option<PortWatch>,
    /// The mount points that must accept writes, or `None` if a disk could not be mounted.
    writable: Option<Vec<String>>,
    /// The container's entry point, and how many `post_start` commands have been started for it.
    hooks: (Option<libc::pid_t>, usize),
}

/// The programs that init runs itself.
const BUILT_IN: [&str; 9] = [
    SEND_DATAGRAM,
    MOVE_ADDRESSES,
    STOPPED_SERVICES,
    START_PROGRAMS,
    WATCH_HEALTH,
    WATCH_PORTS,
    CHECK_DISKS,
    WRITE_BACK,
    SYNC_DISKS,
];

/// Sends the text in the second argument to the socket in the first. Init never waits for a program.
fn send_datagram(args: &[String]) -> io::Result<()> {
    let [path, text] = args else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to(text.as_bytes(), path).map(drop)
}

/// The polling interval for exited children if the SIGCHLD signalfd is unavailable.
const REAP_INTERVAL_NS: u64 = 100_000_000;

impl Supervisor {
    /// Creates a supervisor; [`Supervisor::run`] starts the services. `expected` says whether the
    /// configuration has services, even if `workloads` is empty because a disk failed to mount.
    pub fn new(
        workloads: Vec<node::Workload>,
        expected: bool,
        control: ControlChannel,
        clock: RealtimeClock,
        setup: NodeSetup,
    ) -> Self {
        let setup = Rc::new(setup);
        let shares_console = workloads.len() > 1;
        let workloads: Vec<_> = workloads
            .into_iter()
            .map(|workload| Service::new(workload, shares_console, &setup))
            .collect();
        Self {
            // A node without services never reports that they have ended.
            reported_all_ended: workloads.is_empty(),
            expects_services: expected,
            reported_nothing_left: false,
            services: workloads,
            control,
            holders: Vec::new(),
            disks: DiskFiller::new(Vec::new()),
            clock,
            dns: None,
            nics: Vec::new(),
            output_files: None,
            awaits_start: setup.awaits_start,
            watches_health: false,
            ports: None,
            writable: None,
            hooks: (None, 0),
            setup,
            children: report::attempt("watch processes", sys::watch_children()),
        }
    }

    /// Sets the file systems that the `disk-full` fault can fill, and those that must accept writes.
    pub fn with_disks(mut self, disks: DiskFiller, writable: Option<Vec<String>>) -> Self {
        (self.disks, self.writable) = (disks, writable);
        self
    }

    /// Sets the node's interfaces, and the DNS server whose queries the loop answers.
    pub fn with_network(mut self, nics: Vec<Nic>, names: Option<DnsServer>) -> Self {
        (self.nics, self.dns) = (nics, names);
        self
    }

    /// Sets the server of the output files, whose requests the loop answers.
    pub fn with_output_files(mut self, files: Option<OutputFiles>) -> Self {
        self.output_files = files;
        self
    }

    /// Runs the loop forever.
    pub fn run(mut self) -> ! {
        // Disks must be full and files damaged before the services start. All other
        // commands refer to services, so they come afterwards.
        let is_first = |command: &Command| {
            matches!(command.action, Action::DisksFull { .. }) || file_damage::is_requested(command)
        };
        let commands = match self.disks.can_be_full() {
            true => self.control.read_initial(),
            false => Vec::new(),
        };
        let (first, others): (Vec<_>, Vec<_>) = commands.into_iter().partition(is_first);
        first.iter().for_each(|command| self.answer(command));
        self.run_due();
        report::stage("workloads");
        others.iter().for_each(|command| self.answer(command));
        // Report now: if nothing could be started, no exit will ever wake the loop.
        self.report_exits();
        loop {
            self.wait();
            self.reap();
            for command in self.control.read() {
                self.answer(&command);
            }
            self.run_due();
            self.report_exits();
        }
    }

    fn run_due(&mut self) {
        self.ports
            .iter_mut()
            .for_each(|ports| ports.poll(sys::now_ns()));
        loop {
            let ready = self.ready();
            for workload in &mut self.services {
                if !self.awaits_start {
                    workload.update_dependencies(&ready, sys::now_ns());
                }
                workload.run_due(sys::now_ns());
                if self.watches_health {
                    workload.watch_health(sys::now_ns());
                }
            }
            // A service that has just become ready may unblock others.
            if !self.queue_hook() && ready == self.ready() {
                break;
            }
        }
    }

    /// The PID of a container's entry point, while it is running.
    fn entry_point(&self, container: &ContainerSetup) -> Option<libc::pid_t> {
        self.services
            .iter()
            .find(|service| service.name() == container.process)?
            .pid()
    }

    /// Adds the container's next `post_start` command, and returns whether one was due.
    fn queue_hook(&mut self) -> bool {
        let Some(container) = &self.setup.container else {
            return false;
        };
        let (pid, hooks) = (self.entry_point(container), &container.post_start);
        if self.hooks.0 != pid {
            self.hooks = (pid, 0);
        }
        let previous = self
            .hooks
            .1
            .checked_sub(1)
            .and_then(|index| hooks.get(index));
        match previous.and_then(|hook| {
            self.services
                .iter()
                .rfind(|service| service.name() == hook.name)
        }) {
            Some(hook) if !hook.has_ended() => return false,
            Some(hook) if hook.has_failed() => {
                self.hooks.1 = usize::MAX;
                report::send(InitReport::ProcessNotStarted {
                    process: container.process.clone(),
                    reason: format!("its post-start command `{}` failed", hook.config().program),
                });
            }
            _ => {}
        }
        let (Some(hook), Some(number)) = (hooks.get(self.hooks.1), pid) else {
            return false;
        };
        self.hooks.1 += 1;
        let role = Some((container.clone(), ContainerRole::Exec(pid)));
        self.services.push(Service::one_shot(
            hook.clone(),
            number as u64,
            &self.setup,
            role,
        ));
        true
    }

    /// Answers a request for an output file. Writes to that of an ended command go to the first service.
    fn serve_output_file(&mut self) {
        let on_write = |id, data: &[u8]| {
            let owns =
                |service: &mut Service| service.lines().is_some_and(|lines| lines.has_file(id));
            let owner = self.services.iter_mut().position(owns);
            let owner = owner.or_else(|| {
                self.services
                    .iter()
                    .position(|first| first.lines_fd().is_some())
            });
            if let Some(owner) = owner {
                self.services[owner].forward_lines(data);
            }
        };
        self.output_files.take_if(|files| !files.answer(on_write));
    }

    /// The names of the services that have been ready.
    fn ready(&self) -> BTreeSet<String> {
        let ready = self.services.iter().filter(|workload| workload.was_ready());
        ready.map(|workload| workload.name().to_owned()).collect()
    }

    /// Blocks until the next timer or readable descriptor, then handles output, notifications and
    /// exits.
    fn wait(&mut self) {
        let now = sys::now_ns();
        let due = self
            .services
            .iter()
            .filter_map(|workload| workload.due(now))
            .chain(self.ports.as_ref().map(|ports| ports.due_ns));
        let mut timeout = due.min().map(|at| at.saturating_sub(now));
        if self.children.is_none() {
            timeout = Some(timeout.unwrap_or(u64::MAX).min(REAP_INTERVAL_NS));
        }
        if let Some(at) = self.flush_deadline() {
            timeout = Some(timeout.unwrap_or(u64::MAX).min(at.saturating_sub(now)));
        }
        let children = self.children.as_ref().map(AsRawFd::as_raw_fd);
        let mut files: Vec<RawFd> = children.into_iter().chain(self.control.fd()).collect();
        files.extend(self.dns.iter().flat_map(DnsServer::fds));
        files.extend(self.output_files.as_ref().map(OutputFiles::fd));
        files.extend(self.holders.iter().filter_map(MemoryHolder::pending_fd));
        files.extend(self.services.iter().filter_map(Service::subreaper_fd));
        files.extend(self.services.iter().filter_map(Service::lines_fd));
        files.extend(self.services.iter().filter_map(Service::notify_fd));
        for workload in &mut self.services {
            files.extend(workload.outputs().iter().map(|output| output.fd()));
        }
        let ready = sys::wait_readable(&files, timeout);
        let is_ready = |file: RawFd| {
            let mut both = files.iter().zip(&ready);
            both.any(|(&other, &ready)| ready && other == file)
        };
        if let Some(names) = self.dns.as_mut().filter(|names| names.fds().any(is_ready)) {
            names.answer();
        }
        if self
            .output_files
            .as_ref()
            .map(OutputFiles::fd)
            .is_some_and(is_ready)
        {
            self.serve_output_file();
        }
        for holder in &mut self.holders {
            if holder.pending_fd().is_some_and(is_ready) {
                holder.report_result();
            }
        }
        for workload in &mut self.services {
            // Forward a service's output before reporting its exit.
            let has_event = workload.subreaper_fd().is_some_and(is_ready);
            workload.read_outputs(|output| match has_event {
                true => output.drain(),
                false => !is_ready(output.fd()) || output.forward(),
            });
            if has_event || workload.lines_fd().is_some_and(is_ready) {
                workload.forward_lines(&[]);
            }
            if workload.notify_fd().is_some_and(is_ready) {
                workload.on_notify();
            }
            if has_event {
                workload.on_subreaper_event(sys::now_ns());
                if workload.subreaper_fd().is_none() {
                    finish_lines(workload);
                }
            }
        }
        self.flush_output();
    }

    /// The earliest time at which an incomplete line must be flushed.
    fn flush_deadline(&mut self) -> Option<u64> {
        let workloads = self.services.iter_mut();
        let held = workloads.filter_map(|w| {
            w.outputs()
                .iter()
                .filter_map(ConsoleOutput::flush_deadline)
                .min()
        });
        held.min()
    }

    /// Flushes the incomplete lines that are due.
    fn flush_output(&mut self) {
        let now = sys::now_ns();
        for output in self.services.iter_mut().flat_map(|w| w.outputs()) {
            output.flush_if_due(now);
        }
    }

    /// Reaps all exited children: subreapers, memory holders, their orphans, and probe commands.
    fn reap(&mut self) {
        if let Some(children) = &mut self.children {
            let mut notices = [0; 1024];
            while matches!(children.read(&mut notices), Ok(length) if length > 0) {}
        }
        while let Some((child, end)) = sys::reap() {
            for workload in &mut self.services {
                workload.on_child_exit(child, end);
            }
        }
    }

    fn report_exits(&mut self) {
        self.services.retain_mut(|workload| !workload.is_done());
        let ended = self.services.iter().all(Service::has_ended);
        if ended && !self.reported_all_ended {
            report::send(InitReport::AllEnded);
        }
        self.reported_all_ended = ended;
        let mut workloads = self.services.iter_mut();
        let nothing = self.expects_services
            && ended
            && workloads.all(|workload| workload.outputs().is_empty())
            && !sys::has_children();
        if nothing && !self.reported_nothing_left {
            // Drain the console first, because the host may be waiting for a pattern on it.
            sys::drain_console();
            report::send(InitReport::NothingLeft);
        }
        self.reported_nothing_left = nothing;
    }

    /// Executes a command and reports its result, unless the command completes asynchronously.
    fn answer(&mut self, command: &Command) {
        let id = command.id;
        match self.execute(command) {
            Ok(true) => report::send(InitReport::CommandDone { id }),
            Ok(false) => {}
            Err(reason) => report::send(InitReport::CommandFailed { id, reason }),
        }
    }

    /// Executes a command. Returns false if its result will be reported later.
    fn execute(&mut self, command: &Command) -> Result<bool, String> {
        let (id, now) = (command.id, sys::now_ns());
        match &command.action {
            Action::ProcessKill {
                process,
                restart_after_ns,
            } => {
                let restart = |after_ns| KillRequest::Restart { after_ns, by: id };
                self.kill(
                    process.as_deref(),
                    restart_after_ns.map_or(KillRequest::Kill, restart),
                    now,
                )
            }
            Action::ProcessPause { process } => {
                self.for_matching(process.as_deref(), |workload| workload.pause(id))
            }
            Action::ProcessResume { of } => {
                self.services.iter_mut().for_each(|w| w.resume(*of));
                Ok(true)
            }
            Action::ProcessStart { of } => {
                self.services.iter_mut().for_each(|w| w.start_now(*of, now));
                Ok(true)
            }
            Action::ProcessRestart {
                process,
                restart_after_ns: after_ns,
                grace_ns,
                signal,
            } => self.for_matching(process.as_deref(), |workload| {
                let (after_ns, by) = (*after_ns, id);
                let grace = (*grace_ns > 0).then_some((*signal, *grace_ns));
                workload.restart(KillRequest::Restart { after_ns, by }, grace, now)
            }),
            Action::ClockFollow {} => self.clock.follow().map(|()| true),
            Action::MemoryTake { bytes } => {
                let holder = MemoryHolder::start(*bytes, id, &self.holders)
                    .map_err(|error| error.to_string())?;
                self.holders.push(holder);
                Ok(false)
            }
            Action::MemoryRelease { of } => {
                let released = self
                    .holders
                    .extract_if(.., |holder| holder.command_id == *of);
                released.for_each(MemoryHolder::release);
                Ok(true)
            }
            Action::Run { args, .. } if file_damage::is_requested(command) => {
                file_damage::apply(args).map(|()| true)
            }
            Action::Run { program, args, .. } if BUILT_IN.contains(&program.as_str()) => {
                self.run_built_in(program, args)
            }
            Action::Run {
                process,
                program,
                args,
                like,
            } => self
                .run_command(id, process, program, args, like.as_deref())
                .map(|()| true),
            Action::DisksFull { disks } => self.disks.fill(disks).map(|()| true),
        }
    }

    fn run_built_in(&mut self, program: &str, args: &[String]) -> Result<bool, String> {
        match program {
            START_PROGRAMS => self.awaits_start = false,
            WATCH_HEALTH => self.watches_health = true,
            WATCH_PORTS => _ = self.ports.get_or_insert_default(),
            STOPPED_SERVICES => self
                .dns
                .iter_mut()
                .for_each(|names| names.set_stopped(args)),
            MOVE_ADDRESSES => {
                let moves = AddressMoves::parse(args);
                self.dns
                    .iter_mut()
                    .for_each(|names| names.move_hosts(&moves));
                moves
                    .apply(&mut self.nics)
                    .map_err(|error| error.to_string())?;
                crate::sidecars::roots(&self.setup).for_each(crate::sidecars::copy_names);
            }
            SEND_DATAGRAM => send_datagram(args).map_err(|error| error.to_string())?,
            CHECK_DISKS => return self.check_disks(),
            WRITE_BACK => {
                write_back::apply(self.writable.as_deref().unwrap_or_default(), &args.concat())?
            }
            _ => rustix::fs::sync(),
        }
        Ok(true)
    }

    /// Kills the named service, or all of them so that none sees another die.
    fn kill(
        &mut self,
        process: Option<&str>,
        request: KillRequest,
        now: u64,
    ) -> Result<bool, String> {
        if process.is_none() && self.services.len() > 1 {
            self.services.iter().for_each(Service::freeze);
        }
        self.for_matching(process, |workload| workload.kill(request, now))
    }

    fn check_disks(&self) -> Result<bool, String> {
        let paths = self
            .writable
            .as_ref()
            .ok_or("a disk could not be mounted")?;
        paths
            .iter()
            .try_for_each(|path| disks::check_writable(path))
            .map(|()| true)
    }

    /// Adds a one-shot command, which runs in the container if the service `like` belongs to it.
    fn run_command(
        &mut self,
        id: u64,
        name: &str,
        program: &str,
        args: &[String],
        like: Option<&str>,
    ) -> Result<(), String> {
        let container = like.and_then(|name| container::of_service(&self.setup, name));
        let role = container.map(|it| (it.clone(), ContainerRole::Exec(self.entry_point(it))));
        let like = like.map(|name| {
            let found = self
                .services
                .iter()
                .find(|workload| workload.name() == name);
            found.ok_or(format!("there is no process named {name:?}"))
        });
        let like = like.transpose()?.map(Service::config);
        let workload = node::Workload {
            name: name.to_owned(),
            program: program.to_owned(),
            args: args.to_vec(),
            env: like.map_or_else(BTreeMap::new, |like| like.env.clone()),
            directory: like.and_then(|like| like.directory.clone()),
            user: like.and_then(|like| like.user),
            restart: node::Restart::Never,
            ready: None,
            needs: Vec::new(),
            covered: false,
        };
        self.services
            .push(Service::one_shot(workload, id, &self.setup, role));
        Ok(())
    }

    /// Applies `action` to the named service, or to all. Succeeds if it succeeds for at least one.
    fn for_matching(
        &mut self,
        process: Option<&str>,
        mut action: impl FnMut(&mut Service) -> Result<(), String>,
    ) -> Result<bool, String> {
        let chosen = |workload: &&mut Service| process.is_none_or(|name| name == workload.name());
        let results: Vec<_> = self
            .services
            .iter_mut()
            .filter(chosen)
            .map(&mut action)
            .collect();
        if results.iter().any(Result::is_ok) {
            return Ok(true);
        }
        Err(results
            .into_iter()
            .find_map(Result::err)
            .unwrap_or_else(|| format!("there is no process named {:?}", process.unwrap_or("*"))))
    }
}

/// Forwards the last JSON lines of a service whose processes have all exited.
fn finish_lines(workload: &mut Service) {
    let killed = workload.was_killed();
    let messages = workload.lines().map(|lines| lines.finish(killed));
    for message in messages.unwrap_or_default() {
        report::send_for(0, message);
    }
}
