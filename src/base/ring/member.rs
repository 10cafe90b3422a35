//! Cluster members and their capacities.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::{NodeId, Zone};

/// A node's relative storage capacity. Only ratios matter, so any unit works (GiB, for example) if
/// all nodes use it. A node with zero capacity is a gateway, which coordinates requests but stores
/// no partitions.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Capacity(pub u32);

impl Capacity {
    /// The capacity of a gateway, which is zero.
    pub const GATEWAY: Self = Self(0);

    /// Returns whether a node with this capacity stores partitions.
    #[must_use]
    pub const fn owns(self) -> bool {
        self.0 > 0
    }
}

impl fmt::Display for Capacity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A node in a layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node ID.
    pub node: NodeId,
    /// The node's failure domain, at most 255 bytes.
    pub zone: Zone,
    /// The node's relative storage capacity.
    pub capacity: Capacity,
    /// Labels set by the operator and ignored by placement. At most 64 tags of at most 255 bytes
    /// each.
    #[serde(default)]
    pub tags: Vec<String>,
}

impl Member {
    /// The maximum length of a zone name or tag, in bytes.
    const TEXT_BYTES_MAX: usize = 255;
    /// The maximum number of tags per node.
    const TAGS_MAX: usize = 64;

    /// Returns whether the zone name and the tags are within their limits.
    pub(super) fn text_is_bounded(&self) -> bool {
        self.zone.as_str().len() <= Self::TEXT_BYTES_MAX
            && self.tags.len() <= Self::TAGS_MAX
            && self.tags.iter().all(|tag| tag.len() <= Self::TEXT_BYTES_MAX)
    }
}
