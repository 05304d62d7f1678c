//! Looking into runs: any moment of one, why a property was violated, and what another choice would have
//! changed.

pub mod causes;
pub mod divergence;
pub mod faults;
pub mod root_cause;
pub mod session;
