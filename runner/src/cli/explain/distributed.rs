//! Explanations of the diagnostic codes for workers, shards and the findings store.

codes! {
    "distributed::address", "invalid server address",
        "The address is not a `nats://` or `tls://` URL.",
        "Write `nats://HOST[:PORT]`, and percent-encode special characters in a password.";
    "distributed::credentials", "authentication failed",
        "The NATS server rejected the credentials, needs some, or their file cannot be read.",
        "Give `--creds FILE`, or put `USER:PASSWORD@` or `TOKEN@` before the host.";
    "distributed::excluded", "the worker was excluded",
        "Its result differed from the coordinator's, or it kept failing jobs that succeed elsewhere.",
        "Check the host's memory and disk. If they are sound, please report it with the CPU model.";
    "distributed::limit", "a JetStream limit was reached",
        "The server refused to create a stream or a consumer.",
        "Raise the account's limits. docs/design/transport.md lists what a campaign creates.";
    "distributed::max_payload", "the server's messages are too small",
        "chaosrun splits its data to fit `max_payload`, but needs at least 4096 bytes.",
        "Raise `max_payload`. The server's default works best.";
    "distributed::mismatch", "the worker has another version",
        "Results are only identical if the coordinator and its workers are built from the same sources.",
        "Run the same chaosrun binary everywhere.";
    "distributed::no_jetstream", "JetStream is not enabled",
        "Jobs and boot images are stored in JetStream, which the server or the account lacks.",
        "Start the server with `nats-server -js`.";
    "distributed::nondeterminism", "a job is not deterministic",
        "Two workers and the coordinator got three different results for one job.",
        "This is a bug in chaosrun. Please report it with the scenario.";
    "distributed::permission", "the NATS user lacks a permission",
        "The server refused a subject that chaosrun needs.",
        "Allow the subjects in the message, or give chaosrun an account of its own.";
    "distributed::scenario", "the scenario cannot run on workers",
        "It has nodes on KVM, or its boot images exceed 4 GiB or cannot be read.",
        "Follow the message, or omit `--on`.";
    "distributed::setting", "a setting or size is out of range",
        "An option, a job or the boot images exceed a limit of the transport.",
        "The message states the range.";
    "distributed::store_full", "the server's store is full",
        "The server must hold the boot images, and the input and result of each job in progress.",
        "Free disk space or raise `max_file_store`. `chaosrun resume` then continues a search.";
    "distributed::thread", "the network thread failed",
        "The thread that talks to the server could not be started, or panicked.",
        "Check the limits on threads and open files. Please report a panic.";
    "distributed::tls", "cannot set up TLS",
        "A certificate or key cannot be read, or one side does not trust the other.",
        "Check `--tls-ca`, `--tls-cert` and the names in the server's certificate.";
    "distributed::unchecked", "results of an excluded worker were used",
        "Only some jobs are run twice, so this worker may have missed a failure in the others.",
        "Start again without that machine. Findings stay valid, since the coordinator has run them.";
    "distributed::unreachable", "cannot reach the server",
        "No NATS server answered the first connection. Later connections are retried without limit.",
        "Check the host and port, and that `nats-server -js` is running.";
    "distributed::unsupported", "this build has no NATS support",
        "chaosrun was built without its default feature `nats`.",
        "Build it with default features, or use `--partition I/N` and `chaosrun merge`.";
    "findings::not_ready", "a failure at startup cannot be suppressed",
        "The cluster never became ready, so the run tested nothing.",
        "Run the scenario without `--findings` to see why.";
    "findings::store", "cannot use the findings store",
        "The directory cannot be read or written, or a `finding.json` is damaged.",
        "Restore the file from version control, or delete that finding's directory.";
    "findings::unreadable", "cannot list the findings of an output directory",
        "A directory below it cannot be read, or a file such as `findings/001.json` is damaged.",
        "Check the permissions, or name the directory of one run.";
    "findings::undecided", "a stored finding could not be checked",
        "Its reproducer gave no verdict, for example because it names a node that no longer exists.",
        "Update its `scenario.kdl` in the store, suppress it, or delete its directory.";
    "findings::unknown", "no such finding",
        "The store has no finding with this ID.",
        "`chaosrun findings DIR` lists the IDs.";
    "merge::incomplete", "results of shards are missing",
        "A shard was not found, did not finish or is damaged, so the campaign cannot pass.",
        "Run that shard again, or `chaosrun resume` it if it is a search. Then merge again.";
    "merge::mismatch", "the shards do not belong together",
        "Two shards differ in version, plan, programs or options, or one is there twice.",
        "Remove the directories of earlier campaigns, and run all shards with the same command.";
    "partition::search", "the work cannot be divided into shards",
        "Shards do not communicate. A search needs an island for each shard, and no exchange.",
        "Add `--islands N --no-exchange`, or use `--on` instead of `--partition`.";
    "resume::job_file", "a saved epoch is missing or damaged",
        "The `islands` directory of a search holds the state from which each island continues.",
        "Keep the whole output directory. To continue a merged search, resume its shards.";
}
