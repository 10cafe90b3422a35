//! The `[index]` section of the configuration.

use serde::Deserialize;

use quorate_base::types::ByteCount;
use quorate_topology::DEFAULT_SPLIT_SIZE;

/// The `[index]` section: the division of a bucket's index into ranges.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Index {
    /// Size at which an index shard or a range is split. Zero disables splits.
    pub split_size: ByteCount,
}

impl Default for Index {
    fn default() -> Self {
        Self { split_size: DEFAULT_SPLIT_SIZE }
    }
}
