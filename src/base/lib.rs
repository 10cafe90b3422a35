//! Formats, identifiers, injected dependencies and the pure protocol rules.

pub mod causality;
pub mod cipher;
pub mod codec;
pub mod compression;
pub mod consensus;
pub mod env;
pub mod merkle;
pub mod reconfiguration;
pub mod ring;
pub mod types;
