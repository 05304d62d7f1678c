//! Pulls, builds and pins container images for chaosrun.
