//! Tests that the checkers detect violations and accept correct histories. They use scripted
//! histories with known verdicts, seeded histories from a model store, mutations of those
//! histories, and a brute-force linearizability oracle.

mod brute_force;
mod last_write;
mod linearizable;
mod listing;
mod model;
mod mutation;
mod progress;
mod regular;
mod set;
mod siblings;
mod sites;
mod suite;
mod versions;
