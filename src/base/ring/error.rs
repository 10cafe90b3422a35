//! Errors from computing or validating a layout.

use std::fmt::Display;

use crate::types::NodeId;

/// An invalid input to layout computation, or an invalid stored layout.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// The partition count is not a power of two from 1 to 65,536.
    #[error("invalid partition count {0}: use a power of two from 1 to 65536")]
    PartitionCount(u32),
    /// The ring cannot double again.
    #[error("the number of partitions can double at most {limit} times")]
    TooManyDoublings {
        /// The maximum number of doublings.
        limit: u8,
    },
    /// All members are gateways, or there are no members.
    #[error("no member has capacity: set the capacity of at least one node above 0")]
    NoStorage,
    /// The member list contains a node twice.
    #[error("{}", listed_twice(.0))]
    DuplicateNode(NodeId),
    /// The member list exceeds the size limit of a layout.
    #[error("too many members: a layout supports at most {limit}, but {count} were given")]
    TooManyMembers {
        /// The number of members given.
        count: usize,
        /// The maximum number of members.
        limit: usize,
    },
    /// A member's zone name or tags exceed their limits.
    #[error("{}", text_too_long(.node))]
    TextTooLong {
        /// The affected node.
        node: NodeId,
    },
    /// The version number would overflow.
    #[error("cannot create a layout after layout version {0}: the version number would overflow")]
    NoNextVersion(u64),
    /// A first layout of servers has more than this many partitions.
    #[error(
        "servers start with at most {0} partitions; lower cluster.partitions, and double it later"
    )]
    TooManyForServers(usize),
    /// A stored layout violates an invariant.
    #[error("stored layout is invalid: {0}; fetch the layout from another node")]
    Unsound(&'static str),
}

impl LayoutError {
    /// Returns the message for an operator. A layout holds no node names, so `name_of` supplies
    /// them.
    pub fn describe(&self, name_of: impl Fn(NodeId) -> String) -> String {
        match self {
            Self::DuplicateNode(node) => listed_twice(name_of(*node)),
            Self::TextTooLong { node } => text_too_long(name_of(*node)),
            _ => self.to_string(),
        }
    }
}

fn listed_twice(node: impl Display) -> String {
    format!("node {node} is listed twice: remove one of its entries")
}

fn text_too_long(node: impl Display) -> String {
    format!(
        "zone or tags of node {node} are too long: use at most 64 tags, and at most 255 bytes for \
         the zone and for each tag"
    )
}

#[cfg(test)]
mod tests {
    use super::{LayoutError, NodeId};

    #[test]
    fn messages_for_operators_name_the_node() {
        let node = NodeId::from_bytes([7; 16]);

        for error in [LayoutError::DuplicateNode(node), LayoutError::TextTooLong { node }] {
            let message = error.describe(|_| "n7".to_owned());
            assert_eq!(message, error.to_string().replace(&node.to_string(), "n7"));
            assert!(message.contains("node n7 "), "{message}");
        }
    }
}
