//! The AWS IAM and STS query APIs, which share the S3 port.
//!
//! This frontend translates requests into calls of `registry::identities`, which holds the identity model
//! and its rules. `table` lists every action with its parameters, resource and handler.
//!
//! # Invariants
//! 1. Every IAM action is authorized in `dispatch`, against the same state of the account that
//!    the action then reads or changes.
//! 2. A request acts only in the caller's account, except that it may assume another account's role.
//! 3. A session or a key with a policy of its own never obtains more rights than it has.
//! 4. An unsupported action or parameter is rejected before anything is changed.
//! 5. A body is read before authentication, so its size, its time and its memory are bounded.

mod actions;
mod call;
mod dispatch;
mod error;
mod frontend;
mod metrics;
mod operation;
mod page;
mod params;
mod resource;
mod s3_control;
mod sts;
mod table;
mod unsigned;
mod xml;

pub use frontend::{IamConfig, IamFrontend};
pub use s3_control::reject_s3_control;

#[cfg(test)]
#[path = "../../../tests/fuzz/iam.rs"]
mod fuzz;
