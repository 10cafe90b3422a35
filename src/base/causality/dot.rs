//! Dots and actors, which together identify a write.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// An issuer of dots, identified by a node id, a boot counter and an actor epoch.
///
/// The boot counter is fsynced on every start, so a node becomes a new actor when it loses its
/// in-memory state. A node also starts a new epoch for a key that it has no local record of. A
/// vector entry therefore never covers a value that its actor has forgotten.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor {
    /// The node that assigns the dots.
    #[serde(rename = "n")]
    pub node: NodeId,
    /// Number of times that the node has been started.
    #[serde(rename = "b")]
    pub boot: u32,
    /// The actor epoch. Within one boot, it increases each time the node writes a key for which it
    /// has no usable actor.
    #[serde(rename = "s")]
    pub stint: u64,
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.node.short(), self.boot, self.stint)
    }
}

/// Unique identifier of one write to a key: an actor and that actor's counter for the key (Preguiça
/// et al., "Dotted Version Vectors", 2012).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The actor that assigned the dot.
    #[serde(rename = "a")]
    pub actor: Actor,
    /// The actor's counter for this key, starting at 1.
    #[serde(rename = "c")]
    pub counter: u64,
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{}", self.actor, self.counter)
    }
}
