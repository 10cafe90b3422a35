//! Authorization of S3 requests.
//!
//! [`authorize`] makes every decision. Its inputs are the [`caller`], the [`permission`] that the
//! operation requires, and the request attributes that policy conditions can test
//! ([`attributes`], [`upload_creation`]). Operations reach stored objects through [`objects`],
//! which applies the checks that depend on the object.

mod account_actions;
pub(super) mod attributes;
pub(super) mod authorize;
pub(super) mod caller;
mod context;
pub(super) mod listening;
pub(super) mod objects;
pub(super) mod permission;
pub(super) mod upload_creation;
