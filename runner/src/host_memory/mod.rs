//! Host memory management.
