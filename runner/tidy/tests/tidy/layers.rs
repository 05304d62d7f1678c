//! The layering of packages, and of the modules within each crate. docs/ARCHITECTURE.md explains
//! it.

/// Each package with the workspace packages that it may depend on. Unlisted packages are guest
/// programs, and use the last entry.
pub const PACKAGES: &[(&str, &[&str])] = &[
    ("chaosrun-chance", &[]),
    ("chaosrun-model", &[]),
    ("chaosrun-compose", &["chaosrun-model"]),
    ("chaosrun-distributed", &[]),
    ("chaosrun-files", &[]),
    ("chaosrun-kvm-trace", &[]),
    ("chaosrun-registry", &["chaosrun-files"]),
    ("chaosrun-sandbox", &[]),
    ("chaosrun-x86", &[]),
    ("chaosrun-cpu-vendor", &[]),
    ("chaosrun-protocol", &[]),
    (
        "chaosrun-vmm",
        &[
            "chaosrun-chance",
            "chaosrun-model",
            "chaosrun-x86",
            "chaosrun-protocol",
        ],
    ),
    (
        "chaosrun-language",
        &[
            "chaosrun-chance",
            "chaosrun-compose",
            "chaosrun-model",
            "chaosrun-protocol",
        ],
    ),
    (
        "chaosrun-outcome",
        &["chaosrun-language", "chaosrun-protocol"],
    ),
    (
        "chaosrun-checkers",
        &["chaosrun-language", "chaosrun-outcome", "chaosrun-protocol"],
    ),
    (
        "chaosrun-judge",
        &["chaosrun-files", "chaosrun-language", "chaosrun-outcome"],
    ),
    (
        "chaosrun-faults",
        &[
            "chaosrun-chance",
            "chaosrun-checkers",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-protocol",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun-policies",
        &[
            "chaosrun-chance",
            "chaosrun-checkers",
            "chaosrun-faults",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun-artifact",
        &[
            "chaosrun-files",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-protocol",
            "chaosrun-registry",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun-simulator",
        &[
            "chaosrun-artifact",
            "chaosrun-chance",
            "chaosrun-checkers",
            "chaosrun-faults",
            "chaosrun-policies",
            "chaosrun-files",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-protocol",
            "chaosrun-sandbox",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun-features",
        &[
            "chaosrun-chance",
            "chaosrun-distributed",
            "chaosrun-protocol",
        ],
    ),
    ("chaosrun-allocator", &["chaosrun-simulator"]),
    ("chaosrun-test-support", &[]),
    (
        "chaosrun-testkit",
        &[
            "chaosrun-artifact",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-simulator",
            "chaosrun-test-support",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun",
        &[
            "chaosrun-allocator",
            "chaosrun-artifact",
            "chaosrun-faults",
            "chaosrun-policies",
            "chaosrun-chance",
            "chaosrun-checkers",
            "chaosrun-distributed",
            "chaosrun-files",
            "chaosrun-judge",
            "chaosrun-kvm-trace",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-protocol",
            "chaosrun-sandbox",
            "chaosrun-simulator",
            "chaosrun-vmm",
        ],
    ),
    (
        "chaosrun-fuzz",
        &[
            "chaosrun",
            "chaosrun-artifact",
            "chaosrun-chance",
            "chaosrun-checkers",
            "chaosrun-compose",
            "chaosrun-distributed",
            "chaosrun-judge",
            "chaosrun-language",
            "chaosrun-outcome",
            "chaosrun-protocol",
            "chaosrun-registry",
            "chaosrun-sdk",
            "chaosrun-simulator",
            "chaosrun-testkit",
            "chaosrun-vmm",
            "chaosrun-x86",
        ],
    ),
    ("chaosrun-sdk", &["chaosrun-protocol"]),
    // The systems of the blind benchmark share `kit`.
    (OTHERS, &["chaosrun-sdk", "chaosrun-protocol", "kit"]),
];

/// The entry name for all unlisted packages.
pub const OTHERS: &str = "others";

/// Each crate's source directory with its top-level modules, from the lowest layer to the highest.
/// A module may use those before it, and modules joined by `+` may use each other. Every
/// subdirectory must be listed. Unlisted single files are not checked, and listed names that do not
/// exist are ignored.
pub const MODULES: &[(&str, &str)] = &[
    (
        "vmm/x86/src",
        "word+flags+state+model+cpuid+exit fpu simd native memory+tlb coverage bus cpu+mode+reset \
         mmu+interrupt+msr+debug+watch op block exec lower code jit run",
    ),
    (
        "vmm/src",
        "affinity invariant panic_context envelope page_store radix_tree time validate model tape dlog \
         ram disk devices trace engine machine world",
    ),
    ("runner/language/src", "scenario plan schema"),
    ("runner/checkers/src", "property"),
    ("runner/judge/src", "report schema"),
    ("runner/outcome/src", "outcome"),
    (
        "runner/simulator/src",
        "allocator crash_report kdl_writer fault_text guest_exec host_memory run replay executor",
    ),
    (
        "runner/src",
        "wrap explore starter input_dir crash_test filter recording export debug dashboard doctor campaign \
         boot cli",
    ),
    (
        "runner/src/campaign",
        "error search_event files check event context host inputs output sandbox live_nodes monitor scenario \
         findings_store load known verdict remote recompile report images run_options bundler \
         edited_scenario verify shard shard_set recording site whatif settings_reach sweep \
         side_runs variations canaries crash_evidence sweep_start command finding fix_check start_point \
         added_timelines known_retry control debugger coverage minimize search run snapshot current merge \
         earlier_kernel resume",
    ),
];
