//! S3 server access logging, which turns audit events into log objects in AWS's format.
//!
//! `record` formats an event, `buffer` collects the records of each bucket in memory, and `delivery`
//! writes them to the target bucket. Each node logs the requests that it served.
//!
//! # Invariants
//! 1. A log object is written only if the target belongs to the account of the source, and if the
//!    target's policy allows the logging service to write that key. `permission` checks both for
//!    every object.
//! 2. A delivery calls the catalog directly and is not logged itself, so logs never cause more logs.
//! 3. The memory for records is bounded for each bucket and in total. A record that does not fit is
//!    dropped and counted.
//!
//! # Failure cases
//! - *The target is unavailable.* The object is retried under the same key for up to an hour.
//! - *The target is deleted, is full or no longer allows the write.* The object is dropped.
//! - *The process crashes.* The records in memory are lost.

mod buffer;
mod delivery;
mod permission;
mod record;

pub(super) use delivery::check_setting;
pub use delivery::{AccessLog, AccessLogConfig};
pub(super) use permission::find_target;

/// Maximum length of `TargetPrefix` in bytes. It leaves space for the rest of a partitioned key.
pub(super) const PREFIX_BYTES_MAX: usize = 512;
