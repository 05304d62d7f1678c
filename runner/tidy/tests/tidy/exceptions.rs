//! Permanent exceptions to the tidy rules, each with its reason.

use crate::allowed::Allowed;

/// The findings that are allowed permanently.
pub const EXCEPTIONS: &[Allowed] = &[
    up_from_cpu("cpu -> block"),
    up_from_cpu("cpu -> jit"),
    up_from_cpu("cpu -> op"),
    Allowed {
        rule: "words",
        what: concat!("art", "efact"),
        paths: &[
            "outcome/src/outcome/model.rs",
            "language/src/plan/model.rs",
            "tests/released",
            "tests/cli/released.rs",
        ],
        why: "release a544e72 used this spelling in two JSON fields",
    },
    Allowed {
        rule: "plan_fields",
        what: "Recipe.name",
        paths: &["language/src/plan/model.rs"],
        why: "it is a human-readable label for a hash; no key sets it",
    },
    Allowed {
        rule: "plan_fields",
        what: "NetworkSpec.subnet",
        paths: &["language/src/plan/network.rs"],
        why: "the key takes effect through the nodes' addresses, which are derived from it",
    },
    Allowed {
        rule: "machine_models",
        what: "OpenPolicies",
        paths: &["vmm/model/src/rules.rs"],
        why: "it is the rule that ends the rules of policies",
    },
    Allowed {
        rule: "machine_models",
        what: "model",
        paths: &[
            "checkers/src/property/sample.rs",
            "vmm/src/devices/lapic/mod.rs",
        ],
        why: "these are a history's model and the APIC's destination model",
    },
    used_by_cpu_cases("iced-x86"),
    used_by_cpu_cases("rand_chacha"),
    image_fact("ImageFacts.volumes"),
    image_fact("ImageFacts.health_command"),
    image_fact("ImageFacts.health_timeout_ns"),
    image_fact("ImageFacts.has_tests"),
    image_fact("ImageFacts.is_for_antithesis"),
    image_fact("ImageFacts.has_only_added_tests"),
];

const fn used_by_cpu_cases(what: &'static str) -> Allowed {
    Allowed {
        rule: "dependencies",
        what,
        paths: &["runner/fuzz/Cargo.toml"],
        why: "the `cpu` target includes modules of vmm/x86/tests/hostile that use it",
    }
}

const fn image_fact(what: &'static str) -> Allowed {
    Allowed {
        rule: "plan_fields",
        what,
        paths: &["language/src/plan/container.rs"],
        why: "no key sets it; lowering reads it to compile a finding without the image",
    }
}

const fn up_from_cpu(what: &'static str) -> Allowed {
    Allowed {
        rule: "order",
        what,
        paths: &["x86/src/cpu.rs"],
        why: "higher layers add methods to `Cpu`, which holds their state in its fields",
    }
}
