//! Reader of Compose files for chaosrun.
