//! The options that control the execution engines.

use chaosrun_vmm::engine::EngineOptions;

/// The options of the exact engine.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct JitArgs {
    /// Disable the JIT and interpret all guest code. Affects only speed.
    #[arg(long)]
    interpret: bool,
}

impl JitArgs {
    pub fn apply(self, mut options: EngineOptions) -> EngineOptions {
        if self.interpret {
            options.compile_after = 0;
        }
        options
    }
}

/// The options of the KVM engine, which searches cannot use.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct KvmArgs {
    /// Continue if a KVM guest has to be preempted at a nondeterministic point.
    #[arg(long)]
    allow_nondeterminism: bool,
    /// The CPU time, in milliseconds, after which a KVM guest without a VM exit has to be preempted.
    #[arg(long, value_name = "MS")]
    patience: Option<u64>,
}

impl KvmArgs {
    pub fn options(self) -> EngineOptions {
        let options = if self.allow_nondeterminism {
            EngineOptions::NONDETERMINISTIC
        } else {
            EngineOptions::default()
        };
        EngineOptions {
            watchdog_ms: self.patience.unwrap_or(options.watchdog_ms),
            ..options
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_map_to_engine_options() {
        let strict = KvmArgs::default().options();
        let lax = KvmArgs {
            allow_nondeterminism: true,
            patience: None,
        };
        assert!(!strict.allow_nondeterminism);
        assert!(lax.options().allow_nondeterminism);
        assert!(lax.options().watchdog_ms < strict.watchdog_ms);
        let explicit = KvmArgs {
            patience: Some(7),
            ..lax
        };
        assert_eq!(explicit.options().watchdog_ms, 7);
        let interpreted = JitArgs { interpret: true }.apply(strict);
        assert_ne!(strict.compile_after, 0);
        assert_eq!(interpreted.compile_after, 0);
    }
}
