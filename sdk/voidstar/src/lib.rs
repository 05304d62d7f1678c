//! The library through which Antithesis's SDKs reach chaosrun.
