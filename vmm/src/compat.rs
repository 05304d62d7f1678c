//! Deprecated items that keep programs written against earlier releases compiling.

mod vmm;
