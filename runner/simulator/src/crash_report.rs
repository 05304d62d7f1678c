//! The panic hook, which turns a bug in chaosrun into a one-paragraph message and a crash report
//! file.
//!
//! All the work happens in the hook, so the report is written even if the panic is caught, cannot
//! unwind, or leaves other threads waiting forever.

use std::backtrace::Backtrace;
use std::cell::RefCell;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::outcome::time::seconds_nanos;
use crate::scenario::wording::clipped;

/// The start of a crash report's file name.
pub const REPORT_PREFIX: &str = "chaosrun-internal-error-";

/// A run in progress, as a crash report names it.
#[derive(Debug)]
struct ActiveRun {
    scenario: String,
    plan: String,
    seed: u64,
    /// Its current virtual time, in nanoseconds.
    now_ns: AtomicU64,
}

struct CrashContext {
    command: String,
    /// Prints a message to stderr.
    print: fn(&str),
    /// Cleans up and exits the process.
    exit: fn() -> !,
    runs: Vec<Arc<ActiveRun>>,
}

static CONTEXT: Mutex<Option<CrashContext>> = Mutex::new(None);
static PANICKED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The run that this thread is executing.
    static RUN: RefCell<Option<Arc<ActiveRun>>> = const { RefCell::new(None) };
    /// The report file of this thread's last panic.
    static DETAILS: RefCell<Option<File>> = const { RefCell::new(None) };
}

fn context() -> MutexGuard<'static, Option<CrashContext>> {
    CONTEXT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Hides what precedes the host in a URL, because users paste crash reports into public trackers.
fn without_credentials(word: &str) -> String {
    let parts = word
        .split_once("://")
        .and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?.1)));
    parts.map_or_else(
        || word.to_owned(),
        |(scheme, host)| format!("{scheme}://***@{host}"),
    )
}

/// Installs the panic hook and the handler for allocation failures. `command` is the command line,
/// `print` prints a message, and `exit` ends the process after a panic that cannot unwind.
pub fn install(command: &[OsString], print: fn(&str), exit: fn() -> !) {
    let words: Vec<_> = command
        .iter()
        .map(|word| without_credentials(&word.to_string_lossy()))
        .collect();
    *context() = Some(CrashContext {
        command: words.join(" "),
        print,
        exit,
        runs: Vec::new(),
    });
    chaosrun_vmm::panic_context::set_listener(append);
    std::panic::set_hook(Box::new(panic_hook));
    let handler: extern "C" fn(libc::c_int) = on_abort;
    // SAFETY: the handler calls only functions that are async-signal-safe.
    unsafe { libc::signal(libc::SIGABRT, handler as libc::sighandler_t) };
}

/// The exit code for a limitation of the host.
const HOST_CANNOT: i32 = 69;

/// Handles `SIGABRT`. The standard library aborts when an allocation fails, which is reported as a
/// limitation of the host rather than as a bug.
extern "C" fn on_abort(signal: libc::c_int) {
    const MESSAGE: &str = "chaosrun: out of memory: the host refused an allocation. Raise `ulimit -v` or \
                           `ulimit -d`, or use fewer jobs or smaller nodes.\n";
    // SAFETY: these functions are async-signal-safe, and the message is valid for its length.
    unsafe {
        if crate::allocator::has_failed() {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
            libc::_exit(HOST_CANNOT);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// Whether a panic is how the standard library or tokio reports that the host refused a thread or its stacks.
fn is_refused_thread(message: &str) -> bool {
    let starts = [
        "failed to spawn thread",
        "failed to allocate an alternative stack",
        "failed to set up alternative stack guard page",
        "OS can't spawn worker thread",
    ];
    starts.iter().any(|start| message.starts_with(start))
}

/// Whether any thread has panicked, even if the panic was caught.
#[must_use]
pub fn has_panicked() -> bool {
    PANICKED.load(Ordering::Relaxed)
}

/// Registers a run for crash reports until it is dropped.
#[derive(Debug)]
pub struct ActiveRunGuard(Arc<ActiveRun>);

impl ActiveRunGuard {
    /// Registers this thread's run by scenario name, plan hash and seed.
    #[must_use]
    pub fn new(scenario: &str, plan: String, seed: u64) -> Self {
        let about = Arc::new(ActiveRun {
            scenario: scenario.to_owned(),
            plan,
            seed,
            now_ns: AtomicU64::new(0),
        });
        if let Some(state) = context().as_mut() {
            state.runs.push(Arc::clone(&about));
        }
        RUN.with_borrow_mut(|run| *run = Some(Arc::clone(&about)));
        Self(about)
    }

    /// Updates the run's virtual time, in nanoseconds.
    pub fn set_time(&self, now_ns: u64) {
        self.0.now_ns.store(now_ns, Ordering::Relaxed);
    }
}

impl Drop for ActiveRunGuard {
    fn drop(&mut self) {
        if let Some(state) = context().as_mut() {
            state.runs.retain(|run| !Arc::ptr_eq(run, &self.0));
        }
        RUN.with_borrow_mut(|run| *run = None);
    }
}

fn panic_hook(info: &PanicHookInfo<'_>) {
    PANICKED.store(true, Ordering::Relaxed);
    let message = info.payload_as_str().unwrap_or("unknown panic payload");
    if is_refused_thread(message) {
        let text = "chaosrun: the host is out of memory or threads";
        let _ = writeln!(std::io::stderr(), "{text}: {message}");
        std::process::exit(HOST_CANNOT);
    }
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let details = format!("message: {message}\nat: {location}\n");
    // These are the standard library's follow-up panics; the original one has already been
    // reported. A panic that cannot unwind ends the process.
    let cannot_unwind = message.starts_with("panic in a ");
    if cannot_unwind || message == "a scoped thread panicked" {
        append(&details);
    } else {
        report_panic(message, &location, &details);
    }
    if cannot_unwind {
        let exit = context().as_ref().map(|state| state.exit);
        if let Some(exit) = exit {
            exit();
        }
    }
}

/// Writes the crash report for a panic and prints its summary.
fn report_panic(message: &str, location: &str, details: &str) {
    let (command, print, runs) = {
        let state = context();
        let Some(state) = state.as_ref() else { return };
        let current = RUN.with_borrow(Clone::clone);
        let runs = current.map_or_else(|| state.runs.clone(), |current| vec![current]);
        (state.command.clone(), state.print, runs)
    };
    let mut text = format!(
        "chaosrun {}, internal error\ncommand: {command}\nthread: {}\n{details}",
        env!("CARGO_PKG_VERSION"),
        std::thread::current().name().unwrap_or("unnamed"),
    );
    for run in &runs {
        let (now_ns, plan) = (run.now_ns.load(Ordering::Relaxed), &run.plan);
        let _ = writeln!(
            text,
            "run: scenario {:?}, seed {}, plan {plan}, after {now_ns} ns of virtual time",
            run.scenario, run.seed
        );
    }
    let _ = writeln!(text, "backtrace:\n{}", Backtrace::force_capture());
    let details_file = write_details(&text);
    print(&summary(message, location, &command, &runs, &details_file));
    if details_file.is_err() {
        print(&text);
    }
}

/// The paragraph that is printed to the user.
fn summary(
    message: &str,
    location: &str,
    command: &str,
    runs: &[Arc<ActiveRun>],
    details_file: &Result<PathBuf, String>,
) -> String {
    let message: Vec<_> = message.split_whitespace().collect();
    let message = clipped(&message.join(" "), 300);
    let mut invocation = format!("chaosrun {}, `{command}`", env!("CARGO_PKG_VERSION"));
    for run in runs {
        let now_ns = run.now_ns.load(Ordering::Relaxed);
        let _ = write!(
            invocation,
            ", scenario \"{}\" with seed {} (plan {:.16}) after {} s of virtual time",
            run.scenario,
            run.seed,
            run.plan,
            seconds_nanos(now_ns)
        );
    }
    let file = match details_file {
        Ok(path) => format!("the crash report {}", path.display()),
        Err(why) => format!("the details below, which could not be written to a file: {why}"),
    };
    format!(
        "chaosrun: internal error: {message} ({location}). This is a bug in chaosrun, not in \
         the system under test. Please report it at {}/issues with {file}. Context: {invocation}.",
        env!("CARGO_PKG_REPOSITORY")
    )
}

/// Writes the crash report to a new file in the temporary directory.
fn write_details(text: &str) -> Result<PathBuf, String> {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let dir = tempfile::env::temp_dir();
    loop {
        let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
        let name = format!("{REPORT_PREFIX}{}-{number}.txt", std::process::id());
        let path = dir.join(name);
        let file = OpenOptions::new().write(true).create_new(true).open(&path);
        match file {
            Ok(mut file) => {
                let written = file.write_all(text.as_bytes());
                written.map_err(|why| format!("{}: {why}", path.display()))?;
                DETAILS.with_borrow_mut(|details| *details = Some(file));
                return Ok(path);
            }
            // An earlier process with the same id left this file.
            Err(why) if why.kind() == std::io::ErrorKind::AlreadyExists && number < 1000 => {}
            Err(why) => return Err(format!("{}: {why}", path.display())),
        }
    }
}

/// Appends to this thread's crash report.
fn append(text: &str) {
    DETAILS.with_borrow_mut(|details| {
        if let Some(file) = details {
            // A failed write cannot be reported from here.
            let _ = writeln!(file, "{text}");
        }
    });
}

#[test]
fn passwords_in_urls_are_hidden() {
    assert_eq!(
        without_credentials("--on=nats://me:p@ss@queue:4222"),
        "--on=nats://***@queue:4222"
    );
    assert_eq!(without_credentials("a@b.kdl"), "a@b.kdl");
}
