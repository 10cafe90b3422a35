//! The interface through which a membership change waits for the re-encoding of objects.

use super::protection::Protection;
use crate::ring::Layout;
use crate::types::ReencodingProgress;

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

    /// Returns the number of disks whose loss new bodies survive on a sole server, or else zero.
    fn promised_disks(&self) -> usize {
        0
    }

    /// Returns that number once all stored bodies are known to survive as many, and until then zero.
    fn protected_disks(&self) -> usize {
        0
    }
}
