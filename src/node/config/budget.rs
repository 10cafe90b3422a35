//! The division of the memory budget among the keys that the operator has not set.
//!
//! Each share is a limit and not an allocation, so an idle node uses little of its budget.

use toml::Table;

use quorate_base::types::ByteCount;

use super::sections::Config;
use crate::process::memory::default_budget;

/// The smallest budget. Its shares are above the minimums of their keys.
pub(super) const BUDGET_MIN: ByteCount = ByteCount::mib(64);
/// The largest share of the write buffers, which bounds the time to replay their log at startup.
const WRITE_BUFFERS_MAX: ByteCount = ByteCount::gib(1);
/// The largest share of request bodies. It admits as many streamed uploads as one peer accepts.
const BODY_BYTES_MAX: ByteCount = ByteCount::gib(1);
/// The budget for each request slot. A download holds a chunk, which is a quarter of this size.
const BYTES_PER_REQUEST: u64 = 1 << 20;
const REQUESTS_MIN: u32 = 512;
const REQUESTS_MAX: u32 = 4_096;

/// The keys with a computed default that the operator has not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnsetKeys {
    pub(crate) write_buffers: bool,
    pub(crate) drain_time: bool,
    pub(crate) capacity: bool,
    body_bytes: bool,
    requests: bool,
}

impl UnsetKeys {
    pub(super) fn of(table: &Table) -> Self {
        let lacks =
            |section: &str, key: &str| table.get(section).and_then(|it| it.get(key)).is_none();
        Self {
            write_buffers: lacks("store", "write_buffers"),
            drain_time: lacks("node", "drain_time"),
            capacity: lacks("node", "capacity"),
            body_bytes: lacks("limits", "body_bytes"),
            requests: lacks("limits", "requests"),
        }
    }
}

impl Config {
    /// Reduces the memory and the repair rate of a server to the share of one of its `nodes`.
    pub fn divide_among(&mut self, nodes: u64) {
        // A value below the minimum stays as it is, so that validation rejects it.
        let share = |total: ByteCount, min| ByteCount(total.0 / nodes.max(1)).max(total.min(min));
        let optional = |total: Option<ByteCount>| total.map(|it| share(it, ByteCount::mib(1)));
        let budget = self.limits.memory.unwrap_or_else(|| default_budget().max(BUDGET_MIN));
        // The listeners belong to the whole server, and any node may receive all of their requests.
        self.limits.requests = self.clone().with_memory_shares().limits.requests;
        self.unset.requests = false;
        self.limits.memory = Some(share(budget, BUDGET_MIN));
        self.limits.read_cache = optional(self.limits.read_cache);
        self.store.block_cache = optional(self.store.block_cache);
        self.store.write_buffers = share(self.store.write_buffers, ByteCount::mib(4));
        self.limits.body_bytes = share(self.limits.body_bytes, ByteCount::mib(8));
        self.repair.fetch_rate = optional(self.repair.fetch_rate);
    }

    /// Fills in `limits.memory` and every unset key that depends on it.
    #[must_use]
    pub fn with_memory_shares(mut self) -> Self {
        let budget = *self.limits.memory.get_or_insert_with(|| default_budget().max(BUDGET_MIN));
        let (quarter, eighth) = (ByteCount(budget.0 / 4), ByteCount(budget.0 / 8));
        self.store.block_cache.get_or_insert(quarter);
        self.limits.read_cache.get_or_insert(eighth);
        if self.unset.write_buffers {
            self.store.write_buffers = eighth.min(WRITE_BUFFERS_MAX);
        }
        if self.unset.body_bytes {
            self.limits.body_bytes = quarter.min(BODY_BYTES_MAX);
        }
        if self.unset.requests {
            let requests = u32::try_from(budget.0 / BYTES_PER_REQUEST).unwrap_or(u32::MAX);
            self.limits.requests = requests.clamp(REQUESTS_MIN, REQUESTS_MAX);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    /// Returns the block cache, write buffers, read cache and bodies in MiB, and the requests.
    fn shares(text: &str) -> ([u64; 4], u32) {
        let loaded = Config::from_table(text.parse().unwrap()).unwrap();
        let config = loaded.with_memory_shares();
        let sizes = [
            config.store.block_cache.unwrap(),
            config.store.write_buffers,
            config.limits.read_cache.unwrap(),
            config.limits.body_bytes,
        ];
        (sizes.map(|size| size.0 >> 20), config.limits.requests)
    }

    #[test]
    fn the_budget_sizes_every_unset_key() {
        assert_eq!(shares("limits.memory = '256MiB'"), ([64, 32, 32, 64], 512));
        assert_eq!(shares("limits.memory = '2GiB'"), ([512, 256, 256, 512], 2_048));
        assert_eq!(shares("limits.memory = '64GiB'"), ([16_384, 1_024, 8_192, 1_024], 4_096));
    }

    #[test]
    fn a_key_that_is_set_wins_even_if_it_equals_the_default_of_its_field() {
        let text = "store = { block_cache = '1MiB', write_buffers = '32MiB' }\n[limits]\n\
                    memory = '64GiB'\nread_cache = '0B'\nbody_bytes = '256MiB'\nrequests = 512";

        assert_eq!(shares(text), ([1, 32, 0, 256], 512));
    }
}
