//! Cluster members and their capacities.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::domains::FailureDomain;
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
    /// At most 64 labels of at most 255 bytes each. Placement ignores them, except for the reserved
    /// label `quorate.server=NAME`, which names the node's server.
    #[serde(default)]
    pub tags: Vec<String>,
}

impl Member {
    /// The maximum length of a zone name or tag, in bytes.
    const TEXT_BYTES_MAX: usize = 255;
    /// The maximum number of tags per node.
    const TAGS_MAX: usize = 64;
    /// The prefix of the tag that names the server. Every release preserves tags.
    const SERVER_TAG: &'static str = "quorate.server=";

    /// Returns the name of the node's server, if the node has one.
    #[must_use]
    pub fn server(&self) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(Self::SERVER_TAG))
    }

    /// Returns this member on the server `name`.
    #[must_use]
    pub fn with_server(mut self, name: &str) -> Self {
        self.tags.retain(|tag| !tag.starts_with(Self::SERVER_TAG));
        self.tags.push(format!("{}{name}", Self::SERVER_TAG));
        self
    }

    /// Returns the node's server, which is the node itself if it names none.
    #[must_use]
    pub fn machine(&self) -> FailureDomain<'_> {
        self.server().map_or(FailureDomain::Node(self.node), FailureDomain::Server)
    }

    /// Returns whether the zone name and the tags are within their limits.
    pub(super) fn text_is_bounded(&self) -> bool {
        self.zone.as_str().len() <= Self::TEXT_BYTES_MAX
            && self.tags.len() <= Self::TAGS_MAX
            && self.tags.iter().all(|tag| tag.len() <= Self::TEXT_BYTES_MAX)
    }
}
