//! Tests of the MMX and SSE primitives.

mod approximation;
mod coverage;
mod differential;
mod dot;
mod exceptions;
mod golden;
mod inputs;
mod native;
mod strings;
