//! Explanations of the diagnostic codes for `boot`, scenario selection and the utility commands.

codes! {
    "boot::engine", "the engine failed to run the machine",
        "KVM refused an operation, or the guest ran too long without a VM exit to be stopped \
         deterministically.",
        "Use `--engine exact`, or `--allow-nondeterminism`. If the exact engine fails, please report \
         it.";
    "boot::engine_refused", "KVM cannot run Linux on this host",
        "The probes show that this host's KVM lacks something that Linux needs.",
        "Use `--engine exact`, which runs anywhere. `chaosrun doctor` shows details.";
    "boot::guest_died", "the guest crashed",
        "The guest triple-faulted, or halted with nothing that could wake it.",
        "Read the last console output. `--dlog FILE` records every VM exit.";
    "boot::initrd", "cannot read the initrd",
        "The initrd is missing, unreadable or too large.",
        "Give a readable file or directory of at most 2 GiB.";
    "boot::not_found", "the console did not print the expected text",
        "The guest stopped, or the time limit passed, before the text of `--until` appeared.",
        "Allow more time with `--for`, or check the text.";
    "boot::not_kept", "cannot take a snapshot of the machine",
        "The guest printed more console output than a snapshot can hold, or the engine cannot save \
         its state.",
        "Take the snapshot earlier, or make the guest print less.";
    "boot::other_build", "the machine snapshot needs another development build",
        "Its machine model is unreleased and may have changed.",
        "Resume it with the build that saved it, or boot again.";
    "boot::panic", "the guest kernel panicked",
        "The console contains a kernel panic.",
        "Read the console. A common cause is an initrd that is missing or has no `/init`.";
    "boot::past", "the snapshot is past the time limit",
        "`--for` counts from power-on, and the snapshot was taken later than that.",
        "Choose a later time.";
    "boot::pin", "cannot pin to a host CPU",
        "The CPU in `--pin` does not exist or is not available to this process.",
        "Choose one that `taskset -p $$` allows, or omit `--pin`, which affects only speed.";
    "boot::refused", "the machine cannot be created",
        "The kernel is not a valid image, the options are out of range, or the host refused the \
         memory.",
        "Give an x86-64 vmlinux or bzImage, and check `--memory` and `--vcpus`.";
    "boot::unimplemented", "the guest used an unimplemented instruction",
        "The emulator does not support an instruction or CPU feature that the guest executed.",
        "This is a limitation of chaosrun. Please report the message.";
    "boot::unusable", "not a usable machine snapshot",
        "The file is damaged, from a newer version, or cannot be restored.",
        "Create a new one with `chaosrun boot KERNEL --for 5s --save FILE`.";
    "boot::unwritable", "cannot write the machine snapshot",
        "The file for `--save` cannot be written.",
        "Check the path, its permissions and the free space.";
    "dlog::unreadable", "cannot read a determinism log",
        "The file is missing, damaged or not a determinism log.",
        "Write one with `chaosrun boot KERNEL --dlog FILE`.";
    "dlog::unwritable", "cannot write a determinism log",
        "The log file cannot be created or extended.",
        "Check the path, its permissions and the free space.";
    "doctor::boots", "the checks of `doctor --full` cannot start",
        "They need a temporary directory, and run in child processes.",
        "Set TMPDIR to a writable directory, and check `ulimit -u`.";
    "doctor::executable", "chaosrun cannot find its own executable",
        "Each KVM probe runs in a child process, which needs the executable's path from /proc.",
        "Mount /proc, or select the exact engine, which needs no probes.";
    "doctor::probe", "unknown probe",
        "The name given to `doctor --probe` is not one of the probes.",
        "Use a name from the message, or run `chaosrun doctor` for all of them.";
    "crash_test::files", "cannot copy a file for a crash test",
        "A program or `--file` is missing or unreadable, or the output directory is not writable.",
        "Check the path in the message, or choose another directory with `--out`.";
    "crash_test::usage", "a crash test cannot be run as given",
        "Its options conflict, or a command or the adapter fails even without a fault.",
        "Commands start in an empty data directory. Add the files that they need with `--file`, and see \
         docs/CRASH-TEST.md.";
    "dashboard::unavailable", "cannot serve the dashboard",
        "The address is in use or does not belong to this host.",
        "Choose another one. `--listen 127.0.0.1:0` picks a free port.";
    "cli::log_filter", "invalid CHAOSRUN_LOG",
        "The variable is not a comma-separated list of `LEVEL`, `TARGET` or `TARGET=LEVEL`. Targets \
         are module paths that start with `chaosrun`.",
        "Use a value such as `debug` or `info,chaosrun_vmm=trace`. The levels are off, error, warn, \
         info, debug and trace.";
    "cli::unknown_code", "unknown diagnostic code",
        "The argument of `chaosrun explain` is not a code of this version.",
        "`chaosrun explain` without an argument lists all codes.";
    "cli::unwritable", "cannot write a formatted scenario",
        "`chaosrun fmt` could not replace the file, which is unchanged.",
        "Check the permissions of the file and its directory, and the free space.";
    "man::write", "cannot write the man pages",
        "The directory cannot be created or written.",
        "Check the path and its permissions.";
    "new::exists", "the project's directory is in use",
        "`chaosrun new` writes only into a new or empty directory.",
        "Choose another name.";
    "new::name", "invalid project name",
        "The directory's name becomes the name of a cargo package.",
        "Start with a letter, and use only ASCII letters, digits, `-` and `_`.";
    "new::unwritable", "cannot write the project",
        "A file or directory of the new project cannot be created.",
        "Check the path, its permissions and the free space.";
    "schema::unknown", "unknown schema",
        "No schema has this name.",
        "`chaosrun schema` without an argument lists them.";
    "schema::write", "cannot write a schema",
        "A file in the directory of `--write` cannot be written.",
        "Check the path, its permissions and the free space.";
    "filter::bad_glob", "invalid glob in a filterset",
        "A bracket or brace has no partner, a range is reversed, or the glob ends with a backslash.",
        "Use `*`, `?`, `[a-z]`, `[!a-z]` and `{one,other}`. A backslash escapes them.";
    "filter::bad_regex", "invalid regular expression in a filterset",
        "The pattern has a syntax error, or needs more than 1 MiB when compiled.",
        "Use the syntax of Rust's regex crate, and escape special characters with a backslash.";
    "filter::empty", "empty filterset",
        "The filterset is blank. It needs at least one predicate, such as `tag(slow)`.",
        "Write `all()` to select everything, or omit `-E`.";
    "filter::empty_matcher", "a predicate has an empty argument",
        "A predicate such as `tag()` has nothing to compare with.",
        "Write a name, `=exact`, `~substring`, `#glob*` or `/regex/`.";
    "filter::no_argument", "a predicate has no parentheses",
        "Every predicate is followed by its argument in parentheses.",
        "Write `tag(slow)` instead of `tag`.";
    "filter::syntax", "syntax error in a filterset",
        "An operator or a predicate is missing, or a token is out of place.",
        "Join predicates with `and`, `or`, `not` and `-`, as in `tag(slow) and not fault(kill)`.";
    "filter::too_deep", "a filterset is nested too deeply",
        "Parentheses and `not` can nest at most 64 levels deep.",
        "Flatten the expression. Chains of `and` or `or` need no parentheses.";
    "filter::too_long", "a filterset is too long",
        "A filterset can be at most 64 KiB long.",
        "Give the scenarios a common tag and select that.";
    "filter::unbalanced", "unbalanced parentheses in a filterset",
        "A parenthesis has no partner.",
        "Add the missing one. Escape a literal parenthesis in a name with a backslash.";
    "filter::unclosed_regex", "unterminated regular expression in a filterset",
        "An argument that starts with `/` must end with `/`.",
        "Write `/regex/`, and escape a slash inside it with a backslash.";
    "filter::unexpected_argument", "`all()` or `none()` has an argument",
        "These two predicates take no argument.",
        "Remove it, or use `scenario(NAME)`.";
    "filter::unknown_predicate", "unknown predicate in a filterset",
        "The word is not a predicate.",
        "Use `scenario()`, `tag()`, `property()`, `fault()`, `node()`, `all()` or `none()`.";
    "history::unreadable", "cannot read a history file",
        "The file is missing, too large or malformed, or does not contain exactly one history.",
        "Fix the line that the error names, or choose a history with `--name`.";
    "history::unused_option", "an option does not apply to the model",
        "`--level`, `--total` and each value of `--allow` apply only to some models.",
        "Remove the option, or choose a model that the error lists.";
    "partition::range", "the partition's share does not exist",
        "Shares are numbered from 1 to the total.",
        "For four jobs, use `hash:1/4` to `hash:4/4`. Add 1 if your CI system numbers jobs from 0.";
    "partition::syntax", "invalid partition",
        "The value of `--partition` is not `M/N`, `hash:M/N` or `slice:M/N`.",
        "Write a value such as `hash:1/4`.";
    "seeds::empty", "empty seed range",
        "The first seed is greater than the last.",
        "Put the smaller number first, as in `1..20`.";
    "seeds::syntax", "invalid seed range",
        "The value of `--seeds` is neither a number nor `A..B`.",
        "Write the first and last seed, as in `1..20`. Both are included.";
    "trace::options", "invalid options for tracing",
        "The filters leave nothing to record, the buffer size is out of range, or the output is the input.",
        "Change the option that the message describes.";
    "trace::privilege", "tracing KVM needs privileges",
        "The kernel denied access to tracefs, eBPF or the process. Root in a container is often not enough.",
        "Use `sudo`, or grant the capabilities that docs/KVM.md lists.";
    "trace::target", "cannot trace the process or command",
        "No process has the id in `--pid`, or the command cannot be started.",
        "Give a process id from chaosrun's own PID namespace. Note that `sudo` changes `PATH`.";
    "trace::unreadable", "cannot read a KVM trace",
        "The file is missing, malformed, not a KVM trace, or from a newer chaosrun.",
        "Give a file from `chaosrun kvm-trace live`. An export for Perfetto cannot be read back.";
    "trace::unsupported", "the host cannot trace KVM",
        "The kernel lacks tracefs, a KVM tracepoint or an eBPF feature.",
        "Load the kvm module, and use Linux 5.11 or later with CONFIG_BPF_EVENTS.";
    "trace::unwritable", "cannot write a KVM trace or its export",
        "The output cannot be created, or a write failed.",
        "Check the path, its permissions and the free space. `--events` makes a trace smaller.";
}
