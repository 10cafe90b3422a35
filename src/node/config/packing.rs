//! The `[packing]` section of the configuration.

use std::time::Duration;

use serde::Deserialize;

use quorate_base::env::log;
use quorate_base::types::ByteCount;
use quorate_blob::EXTENT_BYTES_MAX;
use quorate_catalog::PackSettings;

use super::check::Fault;
use super::values::{count, duration, flag};

/// The shortest `repack_after` that leaves time for the pauses of the workers.
const REPACK_AFTER_MIN: Duration = Duration::from_secs(3600);

/// The `[packing]` section: packing of small objects into erasure-coded extents.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Packing {
    /// Whether this node packs and repacks.
    #[serde(deserialize_with = "flag")]
    pub enabled: bool,
    /// Age at which an object is packed.
    #[serde(deserialize_with = "duration::deserialize")]
    pub age: Duration,
    /// Size at which a pack is full.
    pub size: ByteCount,
    /// Share of live data, in percent, below which a pack is repacked.
    #[serde(deserialize_with = "count")]
    pub repack_below: u32,
    /// Time within which deleted data leaves the disks in any case. Zero disables this rule.
    #[serde(deserialize_with = "duration::deserialize")]
    pub repack_after: Duration,
}

impl Default for Packing {
    fn default() -> Self {
        let PackSettings { enabled, age, size, repack_below, repack_after } = <_>::default();
        Self { enabled, age, size, repack_below, repack_after }
    }
}

impl Packing {
    /// Returns the settings for the catalog.
    pub(crate) const fn settings(&self) -> PackSettings {
        let Self { enabled, age, size, repack_below, repack_after } = *self;
        PackSettings { enabled, age, size, repack_below, repack_after }
    }

    /// Warns if deleted data can outlast `repack_after`. Only a tenth of that period is left for two
    /// read grace periods and the purge lag.
    pub(crate) fn warn_if_too_short(&self, read_grace: Duration, purge_lag: Duration) {
        let waits = read_grace.saturating_mul(30).max(purge_lag.saturating_mul(10));
        let needed = waits.max(REPACK_AFTER_MIN);
        if !self.repack_after.is_zero() && self.repack_after < needed {
            log::warn!(
                needed_seconds = needed.as_secs(),
                "deleted data may stay on the disks for longer than packing.repack_after; set it to \
                 at least 1h, 30 times store.read_grace and 10 times repair.purge_lag"
            );
        }
    }

    /// Returns the invalid values of this section.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if !(ByteCount::mib(1)..=ByteCount(EXTENT_BYTES_MAX)).contains(&self.size) {
            let reason = "must be between 1MiB and 64MiB".to_owned();
            faults.push(Fault { key: "packing.size", reason });
        }
        if !(1..=99).contains(&self.repack_below) {
            let reason = "must be a percentage between 1 and 99".to_owned();
            faults.push(Fault { key: "packing.repack_below", reason });
        }
        faults
    }
}
