//! Explanations of the diagnostic codes for recordings, snapshots and the debugging commands.

codes! {
    "recording::diverged", "the replay differs from the recording",
        "From the given time on, the state hashes are not the recorded ones.",
        "On the exact engine this is a bug in chaosrun. Please report it with the recording.";
    "recording::elsewhere", "the directory has no recording of its own",
        "The directory belongs to a sweep or a search, whose recordings are in subdirectories.",
        "Give the subdirectory of one run or finding, such as the one in the message.";
    "recording::failed", "the recording could not be replayed",
        "The cluster could not be created, or the engine failed.",
        "Fix the cause in the message, which is often a limit of the host.";
    "recording::no_scenario", "the recorded scenario cannot be found",
        "`check-fix` needs today's version of the scenario, which has moved or been \
         renamed.",
        "Run the command in the project's directory, or use `--scenario FILE`.";
    "recording::other_artifacts", "the nodes would boot other files than recorded",
        "The recording refers to a program, kernel or file by its hash, and this host's copy differs.",
        "Restore the original, use a packed recording, or run the faults against today's build with \
         `chaosrun check-fix`.";
    "recording::other_build", "the recording needs another development build",
        "Its machine model is unreleased and has changed since the run was recorded.",
        "Use the build that recorded it, or `chaosrun check-fix`.";
    "recording::other_cluster", "the recorded faults do not fit today's scenario",
        "A node, network or disk that the faults target has been removed.",
        "Run or search the current scenario instead.";
    "recording::other_include", "an included file differs from the recorded one",
        "The recorded scenario includes a file that is not as the recording has it.",
        "Restore the file, or use `chaosrun reproduce`, which needs no scenario.";
    "recording::unusable", "not a usable recording",
        "The file is missing, damaged, from a newer version, or not a chaosrun recording.",
        "Give a `recording.crr` or its directory. A run leaves one if it does not pass, or with \
         `--record`.";
    "recording::unwritable", "cannot write the recording",
        "The output file cannot be written, or the files to embed exceed a recording's limit.",
        "Check the path, its permissions and the free space. docs/LIMITS.md lists the limits.";
    "snapshot::initrd", "an initrd was given with a scenario",
        "A scenario defines what its nodes boot; the initrd argument is only for a kernel.",
        "Omit the second argument.";
    "snapshot::machine", "the snapshot is of a single machine",
        "The file comes from `chaosrun boot --save` or from a kernel, not from a scenario.",
        "Resume it with `chaosrun boot FILE`.";
    "snapshot::no_scenario", "selection options were given with a kernel",
        "`--filterset` and `--partition` apply only to scenarios, whose names end in `.kdl` or \
         `.toml`.",
        "Omit them, or give a scenario.";
    "snapshot::other_artifacts", "the nodes would boot other files than in the snapshot",
        "The snapshot refers to a program, kernel or file by its hash, and this host's copy differs.",
        "Restore the original, or take the snapshot again.";
    "snapshot::other_build", "the snapshot needs another build",
        "Another build took the snapshot, and replaying the run with this one ends before the \
         snapshot's time.",
        "Take the snapshot again, or resume it with the build that took it.";
    "snapshot::over", "the run ended before the snapshot",
        "The run finished or the guest stopped before the time in `--at`.",
        "Choose an earlier time. It counts from power-on and includes the boot.";
    "snapshot::several", "a snapshot needs exactly one scenario",
        "The selection matches no scenario or several.",
        "Select one with `-E`. `chaosrun list FILE` shows them.";
    "snapshot::traffic", "cannot store the network captures",
        "The temporary files for packet captures cannot be written or read.",
        "Set TMPDIR to a writable directory with free space.";
    "snapshot::unusable", "not a usable snapshot",
        "The file is missing, damaged, from a newer version, or not a chaosrun snapshot.",
        "Create one with `chaosrun snapshot take SCENARIO --at 5s -o FILE`.";
    "snapshot::unwritable", "cannot write the snapshot",
        "The output file cannot be written.",
        "Check the path, its permissions and the free space.";
    "debug::address", "cannot listen for gdb",
        "The address is in use or does not belong to this host.",
        "Choose another one. `--gdb=127.0.0.1:0` picks a free port.";
    "debug::cluster", "cannot create the cluster for debugging",
        "A machine of the recording could not be created on this host.",
        "Fix the cause in the message, which is often a lack of memory.";
    "debug::failed", "cannot replay the recording for debugging",
        "The engine failed while the debugger was replaying the run.",
        "Check whether `chaosrun reproduce` works. If it does, please report this as a bug.";
    "debug::refused", "a debugger command failed",
        "The command refers to a node, time, thread or address that is not available at the current \
         time.",
        "Follow the message. `nodes`, `threads` and `where` show what is available.";
    "debug::unwritable", "an output file cannot be written",
        "The file that `--out`, `--lcov` or `--folded` names could not be created or filled.",
        "Name a file, not a directory, and check the permissions and the free space.";
    "debug::unknown", "invalid debugger command",
        "The command or one of its arguments is not recognized.",
        "`chaosrun debug RECORDING -c help` lists the commands.";
    "causes::failed", "the analysis could not be completed",
        "A run from an earlier snapshot could not be created or executed.",
        "Fix the cause in the message. If memory ran out, use fewer `--jobs`.";
    "causes::no_moment", "the failure has no time",
        "The property is checked over the whole run, so there is no point in time to work back from.",
        "Use `chaosrun minimize` to find the faults that it needs.";
    "triage::unwritable", "cannot write the HTML page",
        "Writing to stdout or to a temporary directory failed.",
        "Check the free space at the destination and in TMPDIR.";
    "whatif::no_such_fault", "unknown fault number",
        "The recorded run has no fault with the number in `--without-fault`.",
        "`chaosrun whatif RECORDING` lists the faults, numbered from 1.";
    "whatif::other_scenario", "the file does not contain the recorded scenario",
        "`--scenario` needs a scenario with the recorded name and variant.",
        "Copy the recorded scenario and edit it without changing its name.";
    "whatif::too_early", "the change is before the nodes were ready",
        "Faults and seeds can only be changed after all nodes are ready.",
        "Choose a later time. Times count from power-on.";
    "whatif::unwritable", "cannot write the modified recording",
        "The file for `--record` cannot be written.",
        "Check the path, its permissions and the free space.";
}
