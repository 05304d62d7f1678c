//! Replay of runs.
