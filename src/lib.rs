//! Quorate: a leaderless, Dynamo-style key-value and blob store with an Amazon S3 API.
//!
//! Most users run the `quorate` binary and never use this library. Contributors should start with
//! `ARCHITECTURE.md`. This crate is the facade of the internal `quorate-*` crates. Only `quorate::`
//! paths stay compatible across releases.
//!
//! # Public API
//! - [`node`] loads a configuration and runs a node inside another program.
//! - [`client`] sends signed requests to the S3, key-value and admin APIs.
//! - [`admin`] defines the request and response types of the admin API.
//! - [`cli`] runs the command line.
//! - [`types`] defines the ids, keys and sizes that these modules use.
//!
//! # Internal modules
//! All other modules are exported only because earlier releases exported them. New programs should
//! not depend on them.
//!
//! An exported item that is renamed keeps its former path as a hidden alias in `src/aliases.rs`.

mod aliases;
mod facade;

pub use crate::facade::{
    admin, blob, bucket_replication, catalog, causality, cipher, cli, client, codec, consensus,
    console, env, events, http, import, kv, membership, merkle, net, node, object_health,
    reconfiguration, registry, replication, ring, s3, sites, store, topology, types,
};

#[doc(hidden)]
pub use crate::aliases::root::*;
