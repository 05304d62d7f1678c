//! Tests of the primitives.

mod approximation;
mod coverage;
mod differential;
mod dot;
mod exceptions;
mod golden;
mod inputs;
mod native;
mod strings;
