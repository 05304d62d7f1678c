//! The table of rules. The comments are also the list in docs/COMPATIBILITY.md, so their links are
//! relative to that page.
//!
//! From model 5 on, rules are only for the machine and init. A new key of the language needs no rule: its
//! entry in the vocabulary names the model that it needs.

macro_rules! rules {
    ($(model $model:literal { $($(#[doc = $line:literal])+ $rule:ident,)* })*) => {
        /// A behavior that one machine model introduced, and that all later ones have.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum ModelRule {
            $($($(#[doc = $line])+ $rule,)*)*
        }

        impl ModelRule {
            /// Every rule with its description, oldest first.
            pub const ALL: &[(Self, &str)] = &[$($((Self::$rule, concat!($($line),+)),)*)*];

            /// The model that introduced the rule.
            #[inline]
            #[must_use]
            pub const fn since(self) -> u32 {
                match self {
                    $($(Self::$rule => $model,)*)*
                }
            }
        }
    };
}

rules! {
    model 2 {
        /// The state hash covers the model's number.
        NumberedStateHash,
        /// virtio-blk advertises its largest segment.
        BlockSegmentLimit,
        /// Overlapping `disk-slow` faults add up. In model 1, only the oldest applies.
        AdditiveDiskDelays,
        /// `interleave "races"` also stalls a vCPU that runs alone.
        LoneVcpuStalls,
        /// Many faults can wait for a `gap` at once. In model 1, more than about ten stall the run.
        BoundedGapRetries,
        /// Traps and skipped faults do not change the IDs of requests to init.
        SeparateHostIds,
        /// Kernels are reseeded when the run's seed replaces `ready seed`.
        KernelReseeding,
        /// A file that is executable on the host is executable in the guest.
        ExecutableFiles,
        /// Scripts lose CRLF line ends and a byte order mark, and TOML's multi-line strings lose CRLF.
        NormalizedLineEnds,
        /// Faults wait for `first_` commands, and `finally_` is skipped after a killed driver. A test waits
        /// until every guest has listed its commands.
        ProtectedTestCommands,
        /// `chaosrun-guest` is a separate program, not a link to init.
        SeparateGuestTool,
        /// Images run as [containers](COMPOSE.md#images), with shared volumes, a start order, upgrades and
        /// [Antithesis's library](SDK.md#antithesis). In model 1, an image is only a root file system.
        Containers,
    }
    model 3 {
        /// Every `random` block keeps its rate after a fork or `ready seed`. In older models, one whose first
        /// fault falls after its window injects nothing, and forks lower the rate of the others.
        RedrawnGenerators,
        /// The scenario's own outages return while sequences find no system call.
        IdleSequenceLimit,
        /// Sequences in a varied environment always get a slow network.
        SlowSequenceLinks,
        /// The event of a `heal` names its network.
        NamedHealEvents,
        /// The default quiet period lasts 10 seconds, even if that extends the run.
        ExtendedQuietPeriod,
        /// Health checks are repeated during [recovery](VERDICTS.md#recovery), and a node with an unusable
        /// file system is rebooted. `eventually_` and `finally_` commands wait for healthy services.
        RecoveryChecks,
        /// Probes and sequences try scattered [crash states](design/search.md#crash-states).
        ScatteredCrashStates,
        /// The probes of a call on a file begin with the likeliest fault.
        LikeliestProbeFirst,
        /// Probes and sequences restart a lone node at once.
        InstantLoneRestart,
        /// The [calls](CALLS.md#calls) `read`, `create`, `openat2`, `execveat`, `copy_file_range`, `splice`,
        /// `link` and `rmdir`, the flags of `pwritev2` and the file of an `msync` are traced. Only a trigger
        /// can fail an unlock.
        MoreTracedCalls,
        /// Call sites ignore the random parts of file names, and not only words with digits.
        FileRoles,
        /// `random` and searches never choose `EINTR`.
        NoRandomInterruptions,
        /// A [failed sync](CALLS.md#errors) drops its pages.
        LossyFailedSyncs,
        /// Findings show what a crash lost.
        CrashTests,
        /// The checks of `cas-register`, `bank` and `lock`, and the level of MySQL's `repeatable-read`, are
        /// as [documented](WORKLOADS.md).
        StricterWorkloads,
        /// Faults on `all` or `any` spare the machine of Maelstrom's clients.
        SparedMaelstromClients,
        /// Maelstrom's `lin-kv` is checked by default.
        CheckedMaelstromHistory,
        /// `no-panic` recognizes the message of a Rust panic hook.
        PanicHooks,
        /// `/text/i` is a regular expression.
        PatternFlags,
        /// A library gets the link with its SONAME, if its package leaves that to `ldconfig`.
        LibraryLinks,
        /// KVM guests have an [HPET](KVM.md#time-and-interrupts), and start with all components enabled in
        /// XCR0.
        KvmPlatform,
        /// The CPUID of KVM guests hides XSAVEC, which some hosts lack, and XSAVEOPT, whose writes depend on
        /// the host's interrupts.
        HiddenXsaveVariants,
        /// A Compose file's `x-chaosrun` can have [`load` and `check`](LOADS-AND-CHECKS.md).
        LoadsAndChecks,
        /// A Compose service can have replicas.
        ServiceReplicas,
        /// Containers can share a node, and the volumes that only they use.
        Sidecars,
        /// Bind mounts are mounts, not copies.
        BindMounts,
        /// Aliases belong to one network, `links` and `extra_hosts` apply, and a container knows only the
        /// names on its own networks.
        ContainerNames,
        /// `ulimits`, `sysctls` and `shm_size` apply.
        ContainerLimits,
        /// An external network gets the subnet of its static addresses.
        ImpliedSubnets,
        /// A service starts half a second after one that it depends on.
        StartDelay,
        /// A stack waits for its jobs, which may exit despite their image's health check.
        AwaitedJobs,
        /// A stack of one node gets no network faults by default.
        NoLoneNetworkFaults,
        /// Only images that a node runs, and that were made for Antithesis, must signal their setup.
        AntithesisDetection,
    }
    model 4 {
        /// The output of a crash test's `run` is a pipe, and is kept whole. In model 3 it is a disk, so a
        /// check can miss what Node.js prints, and what follows a page of zeros or the first 16 MiB.
        DirectDiskWrites,
        /// Crash tests have [canaries](VERDICTS.md#canaries).
        StoreCanaries,
        /// A `sendto` on an unconnected socket has the port that it sends to.
        DatagramPorts,
        /// A `compose` block waits for jobs of any name, and never takes a service with ports or a health
        /// check for a test runner because of its name.
        JobsOfAnyName,
        /// Compose services find each other through DNS, which shuffles replicas and omits stopped services.
        ServiceDiscovery,
        /// The `x-chaosrun` of an included Compose file applies.
        IncludedCommands,
        /// Checks wait until each load has succeeded once more after the faults.
        LoadsAfterRecovery,
        /// Every failed result of a check ends the run. In model 3, some are only reported.
        AllCheckResults,
        /// With service checks, a server without a health check must listen again after a fault. Faults wait
        /// until a job that is restarted on failure has succeeded.
        ServicesWithoutProbes,
        /// A stack with checks or test commands gets [dense timelines](design/search.md#dense-timelines) of
        /// its own kind.
        DenseTimelines,
        /// The faults of `random` spare a node that has not yet mounted its disks after a restart.
        SparedBoots,
        /// A probe does not crash a node where that leaves the same state as a crash before its next call.
        MergedCrashPoints,
        /// Faults can aim at the roles that a workload reports, and workloads learn of outages.
        Tolerances,
        /// Drawn partitions may be partial, and drawn restarts of processes graceful. A `random` block
        /// without `for` allows faults that last until the system reacts.
        DistributedFaults,
        /// A call's [file](CALLS.md#files) is the one that the kernel uses, and not the path that opened it.
        KernelFiles,
        /// The [calls](CALLS.md#calls) `open`, `metadata`, `store` and `partial-write` are traced, and so are
        /// clones and `mknod`.
        AllFileChanges,
        /// `short` ends a read or write at a page boundary, and fails its retry. There are more
        /// [errors](CALLS.md#errors), among them `full`, and crash tests choose those that fit a call.
        PageErrors,
        /// The driver of a store uses all disks of its node, and restarts the store after an error before it
        /// evicts the page cache.
        StoreDirectories,
        /// The lowest bit of the site of a call on a socket says whether that is the client's end.
        ClientSites,
        /// The default search of a Compose stack has twelve timelines instead of 24.
        LongStackTimelines,
        /// `root "auto"` also uses a disk for a smaller tree that would not fit in the node's memory.
        FittingTrees,
    }
    model 5 {
        /// The policies that choose faults are not part of the model. A recording
        /// [stores what they asked for](#recorded-faults). Runs
        /// [wait for a slow system](VERDICTS.md#recovery).
        OpenPolicies,
        /// init signals a burst or a surge to a workload itself, instead of starting a process for that.
        DirectSignals,
        /// A fault of a clock, and a held or reset connection, cause no burst.
        SparseBursts,
        /// The name of a request, or the first words of a text, are part of its send's
        /// [site](CALLS.md#calls). A cut link at a call on a connection is the one to that connection's peer.
        /// In a stack, a connection fault at such a call hits only what the two send to each other.
        MessageSites,
        /// A load that fails [waits](LOADS-AND-CHECKS.md#when-the-commands-run) ever longer before its next
        /// run.
        LoadBackoff,
        /// Nodes with disks load the module `crc32c_intel` if their kernel has it, as udev would.
        HardwareChecksums,
        /// Debian's kernels skip the self-tests of their cryptographic algorithms.
        NoCryptoSelfTests,
    }
}

/// The changes that no code on the host asks for, each with the model that introduced it. Every released
/// model runs its own archived init, guest tools and workload program.
pub const GUEST_PROGRAM_CHANGES: &[(u32, &str)] = &[
    (
        2,
        "Nodes have a default route, `/tmp` stays on a root disk, the guest's files in `/tmp` and `/run` \
         are visible, and init repairs a torn ext4 superblock or journal commit.",
    ),
    (
        2,
        "init reads irregular JSON lines and a program's last output, and reports unreadable output and \
         failed starts. Several guests of a node can have test commands.",
    ),
    (
        2,
        "Nodes with `chaosrun-guest` have the single-file SDKs, and report core dumps to `service-checks`.",
    ),
    (
        2,
        "Maelstrom's protocol, services and workloads are as [documented](SERVICES.md).",
    ),
    (3, "`process-kill` stops all processes before any dies."),
    (
        3,
        "The workloads' clients handle demotions and errors as [documented](WORKLOADS.md).",
    ),
    (
        4,
        "Checks bypass the cache of `go test`, find reports in any directory of their project, and refuse \
         shell syntax if the image has no shell.",
    ),
    (
        4,
        "A server counts as reached only if something succeeds there. The `redis` client doubts a failed \
         compare-and-set of a demoted server, and Maelstrom's client announces its history.",
    ),
    (
        4,
        "Checks get `HARNESS_VERBOSE`, and their reports may be UTF-16 or end in `.XML` or `.junit`.",
    ),
    (
        4,
        "A workload ends with a write at each server that shared them. A short load of `key-value` ends \
         with each kind of write that its adapter supports.",
    ),
    (
        4,
        "A workload sends its load in bursts if the host signals faults.",
    ),
    (
        4,
        "`memory-pressure` has no effect if it would take more than the kernel can free.",
    ),
    (
        4,
        "A workload can write at full speed during a fault, and probe its servers during an outage. init can \
         change the addresses of nodes.",
    ),
    (
        4,
        "Clients can use TLS, and `redis` follows the redirects of a cluster.",
    ),
    (4, "Health checks that take long run less often."),
    (
        4,
        "init starts no program if the initrd did not fit in memory.",
    ),
    (
        4,
        "A workload names the server that answers each operation, and its values start at 100,001.",
    ),
    (
        4,
        "The time limit of a workload's final reads grows while they are repeated.",
    ),
    (
        4,
        "An SQL operation is indefinite, not failed, if the check of its server's role fails after it.",
    ),
    (
        5,
        "The assertion catalog reports an entry of a jar with a wrong checksum as unreadable.",
    ),
    (
        5,
        "init reports core dumps on every node, can make a container's root read-only, fills XFS and Btrfs \
         for `disk-full`, and reports a failure for a restart of a job that has ended.",
    ),
    (
        5,
        "A load sends all its output and its reports, and loads and checks exit with the code of their \
         command.",
    ),
    (
        5,
        "init skips kernel threads when it looks for a program's processes, and waits 1 ms between its \
         scans. It reads only the listeners among a node's sockets. A workload sends its \
         [load in bursts](design/search.md#load-in-bursts) at other times, and reads recently acknowledged \
         keys at every server.",
    ),
    (
        5,
        "Nodes that are not containers have cgroup2 and a machine ID.",
    ),
    (5, "DNS answers have Docker's TTL and size limit."),
    (
        5,
        "The final reads, definite failures and locks of workloads are as [documented](WORKLOADS.md), and \
         refused writes count against their throughput.",
    ),
];
