//! The per-node causes of a failed request. A coordinator collects them while the request runs, and
//! renders them with node names only if it has to build an error.

use std::collections::BTreeMap;

use super::id::NodeId;
use super::naming::name_of;

/// The reason why one node did not serve a request. The message does not identify the node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailureCause {
    /// The failure detector reports the node as down, so no request was sent.
    #[error("the node is down")]
    Down,
    /// The request could not be sent.
    #[error("the node is unreachable: {0}")]
    Unreachable(String),
    /// No response arrived before the deadline.
    #[error("the request timed out")]
    TimedOut,
    /// The replica does not count toward a quorum yet.
    #[error("the replica is being rebuilt")]
    Rebuilding,
    /// The node has no space for the write.
    #[error("not enough free space: {0}")]
    DiskFull(String),
    /// The node's data is corrupt. The message describes the corruption.
    #[error("{0}")]
    Corrupt(String),
    /// The node rejected the request with this message.
    #[error("{0}")]
    Rejected(String),
    /// The request failed for any other reason.
    #[error("{0}")]
    Failed(String),
}

/// One node's failure to serve a request.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplicaFailure {
    node: NodeId,
    cause: FailureCause,
}

/// The distinct failures of one request, in the order in which they first occurred. An empty list
/// does not allocate.
#[derive(Clone, Debug, Default)]
pub struct ReplicaFailures(Vec<ReplicaFailure>);

impl ReplicaFailures {
    /// Records a failure, unless `node` has already failed with the same cause.
    pub fn push(&mut self, node: NodeId, cause: FailureCause) {
        let failure = ReplicaFailure { node, cause };
        if !self.0.contains(&failure) {
            self.0.push(failure);
        }
    }

    /// Moves all failures from `other` to the end of this list, and skips duplicates.
    pub fn append(&mut self, other: &mut Self) {
        for ReplicaFailure { node, cause } in other.0.drain(..) {
            self.push(node, cause);
        }
    }

    /// Returns whether no replica has failed.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats the failures for an error message, as in "n2: the node is down; n3: the request
    /// timed out".
    pub fn render(&self, names: &BTreeMap<NodeId, String>) -> String {
        let describe = |failure: &ReplicaFailure| {
            format!("{}: {}", name_of(names, failure.node), failure.cause)
        };
        self.0.iter().map(describe).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{FailureCause, ReplicaFailures};
    use crate::types::NodeId;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn names() -> BTreeMap<NodeId, String> {
        BTreeMap::from([(node(1), "n1".to_owned()), (node(2), "n2".to_owned())])
    }

    #[test]
    fn distinct_failures_are_rendered_once_in_order_of_occurrence() {
        let (mut failures, mut retry) = (ReplicaFailures::default(), ReplicaFailures::default());
        failures.push(node(2), FailureCause::TimedOut);
        failures.push(node(1), FailureCause::TimedOut);
        failures.push(node(2), FailureCause::TimedOut);
        retry.push(node(1), FailureCause::TimedOut);
        retry.push(node(2), FailureCause::Down);

        failures.append(&mut retry);

        assert!(retry.is_empty());
        assert_eq!(
            failures.render(&names()),
            "n2: the request timed out; n1: the request timed out; n2: the node is down"
        );
    }

    #[test]
    fn a_node_without_a_name_is_shown_by_its_short_id() {
        let mut failures = ReplicaFailures::default();
        failures.push(node(3), FailureCause::Down);

        assert_eq!(failures.render(&names()), format!("{}: the node is down", node(3).short()));
    }

    #[test]
    fn text_that_resembles_a_node_id_or_a_list_is_not_rewritten() {
        let message = format!("invalid key '{}; a; a; b'", node(2).short());
        let mut failures = ReplicaFailures::default();
        failures.push(node(1), FailureCause::Rejected(message.clone()));

        assert_eq!(failures.render(&names()), format!("n1: {message}"));
    }
}
