//! The interface through which a membership change waits for the re-encoding of objects.

use super::protection::Protection;
use crate::ring::Layout;
use crate::types::{Code, ReencodingProgress};

/// The forms in which some buckets may store their bodies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredBodies {
    /// The number of disks whose loss new bodies survive on servers, or else zero.
    pub disks_survived: usize,
    /// The erasure codes.
    pub codes: Vec<Code>,
    /// The fewest replicas of a body from before that promise, if one may be left.
    pub older_replicas: Option<usize>,
}

/// The planner's interface to the job that re-encodes stored objects.
pub trait Reencoder: Send + Sync {
    /// Returns this node's re-encoding progress for `layout`.
    fn progress(&self, layout: &Layout) -> ReencodingProgress;

    /// Describes how a change from `layout` to `target` affects erasure-coded objects.
    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String>;

    /// Returns the space and the failure tolerance of the `STANDARD` class in `layout`.
    fn standard_protection(&self, _layout: &Layout, _replicas: usize) -> Option<Protection> {
        None
    }

    /// Returns the number of parity fragments of the `STANDARD` class.
    fn standard_parity(&self) -> usize;

    /// Returns whether the code of the `STANDARD` class follows the members.
    fn is_standard_automatic(&self) -> bool;

    /// Returns the forms of the buckets with replication factor `n` that have ever used `codes`.
    fn stored_bodies(&self, n: u8, codes: &[Code]) -> StoredBodies;
}
