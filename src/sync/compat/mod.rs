//! The released definitions of reports that have gained fields, and the methods that return them.
//!
//! An exported struct cannot gain a field, so the facade exports these copies, and all other code
//! uses the complete types of the same names. Only the facade may import this module.

pub mod replication;
pub mod sites;
