//! Running a program in a guest from the host.
