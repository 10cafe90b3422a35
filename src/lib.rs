//! Quorate: a leaderless, Dynamo-style key-value and blob store with an Amazon S3 API.
//!
//! Most users run the `quorate` binary and never use this library. Contributors should start with
//! `ARCHITECTURE.md`. The modules below are listed by layer, lowest first, and each imports only
//! lower layers; `tests/architecture.rs` enforces that.
//!
//! # Public API
//! - [`node`] loads a configuration and runs a node inside another program.
//! - [`client`] sends signed requests to the S3, key-value and admin APIs.
//! - [`admin`] defines the request and response types of the admin API.
//! - [`cli`] runs the command line.
//! - [`types`] defines the ids, keys and sizes that these modules use.
//!
//! # Internal modules
//! All other modules are public only so that the simulation, the fault injection tool and the
//! integration tests can run the production code. New programs should not depend on them.
//!
//! An exported item that is renamed keeps its former path as a hidden alias in `src/aliases.rs`.

mod aliases;

pub mod codec;

pub mod types;

pub mod causality;
pub mod cipher;
pub mod env;
pub mod merkle;
pub mod ring;

mod auth;
pub mod consensus;
pub mod http;
pub mod net;
pub mod store;

pub mod client;
pub mod membership;
pub mod reconfiguration;

pub mod replication;

pub mod blob;
pub mod registry;

mod audit;
pub mod catalog;
mod federation;
mod rate_limit;
pub mod topology;

pub mod bucket_replication;
pub mod events;

pub mod import;
pub mod sites;

pub mod admin;
pub mod console;
mod iam;
pub mod kv;
mod minio_admin;
pub mod s3;

pub mod node;
pub mod object_health;

pub mod cli;

#[doc(hidden)]
pub use crate::aliases::root::*;

#[cfg(test)]
#[path = "../tests/fuzz/harness.rs"]
mod fuzz;

#[cfg(test)]
#[path = "../tests/reference/check.rs"]
mod generated;
