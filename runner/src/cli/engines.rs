//! The options that control the execution engines, shared by all commands that run guests.

use chaosrun_vmm::engine::EngineOptions;

/// Execution engine options.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct EngineArgs {
    /// Continue if a KVM guest has to be preempted at a nondeterministic point.
    #[arg(long)]
    allow_nondeterminism: bool,
    /// CPU time in milliseconds that a KVM guest may run without a VM exit.
    #[arg(long, value_name = "MS", hide = true)]
    patience: Option<u64>,
    /// Disable the JIT and interpret all guest code. Affects only speed.
    #[arg(long)]
    interpret: bool,
}

impl EngineArgs {
    /// The engine options that these flags select.
    pub(super) fn options(&self) -> EngineOptions {
        let options = if self.allow_nondeterminism {
            EngineOptions::NONDETERMINISTIC
        } else {
            EngineOptions::default()
        };
        EngineOptions {
            patience_ms: self.patience.unwrap_or(options.patience_ms),
            compile_after: if self.interpret {
                0
            } else {
                options.compile_after
            },
            ..options
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_map_to_engine_options() {
        let strict = EngineArgs::default().options();
        let lax = EngineArgs {
            allow_nondeterminism: true,
            ..EngineArgs::default()
        };
        assert!(!strict.allow_nondeterminism);
        assert!(lax.options().allow_nondeterminism);
        assert!(lax.options().patience_ms < strict.patience_ms);
        let explicit = EngineArgs {
            patience: Some(7),
            ..lax
        };
        assert_eq!(explicit.options().patience_ms, 7);
        let interpreted = EngineArgs {
            interpret: true,
            ..EngineArgs::default()
        };
        assert_ne!(strict.compile_after, 0);
        assert_eq!(interpreted.options().compile_after, 0);
    }
}
