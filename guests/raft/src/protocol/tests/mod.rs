//! Protocol tests: single steps of a node, and simulations of whole clusters.

mod bugs;
mod cluster;
mod history;
mod simulations;
mod steps;
