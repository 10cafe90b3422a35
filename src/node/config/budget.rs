//! The division of the memory budget among the keys that the operator has not set.
//!
//! Each share is a limit and not an allocation, so an idle node uses little of its budget.

use toml::Table;

use quorate_base::types::ByteCount;

use super::extensions::ExtendedConfig;
use crate::memory::default_budget;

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

/// The keys with a computed default whose exported fields cannot be empty. An embedded node
/// has none, because its program supplies every field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnsetKeys {
    pub(crate) write_buffers: bool,
    pub(crate) drain_time: bool,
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
            body_bytes: lacks("limits", "body_bytes"),
            requests: lacks("limits", "requests"),
        }
    }
}

impl ExtendedConfig {
    /// Fills in `limits.memory` and every unset key that depends on it.
    #[must_use]
    pub fn with_memory_shares(mut self) -> Self {
        let Self { config, extensions } = &mut self;
        let budget =
            *extensions.limits.memory.get_or_insert_with(|| default_budget().max(BUDGET_MIN));
        let (quarter, eighth) = (ByteCount(budget.0 / 4), ByteCount(budget.0 / 8));
        config.store.block_cache.get_or_insert(quarter);
        extensions.limits.read_cache.get_or_insert(eighth);
        if extensions.unset.write_buffers {
            config.store.write_buffers = eighth.min(WRITE_BUFFERS_MAX);
        }
        if extensions.unset.body_bytes {
            config.limits.body_bytes = quarter.min(BODY_BYTES_MAX);
        }
        if extensions.unset.requests {
            let requests = u32::try_from(budget.0 / BYTES_PER_REQUEST).unwrap_or(u32::MAX);
            config.limits.requests = requests.clamp(REQUESTS_MIN, REQUESTS_MAX);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::ExtendedConfig;

    /// Returns the block cache, write buffers, read cache and bodies in MiB, and the requests.
    fn shares(text: &str) -> ([u64; 4], u32) {
        let loaded = ExtendedConfig::from_table(text.parse().unwrap()).unwrap();
        let ExtendedConfig { config, extensions } = loaded.with_memory_shares();
        let sizes = [
            config.store.block_cache.unwrap(),
            config.store.write_buffers,
            extensions.limits.read_cache.unwrap(),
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
