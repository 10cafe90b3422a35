//! The ages of freezes. The times in a [`Freeze`] come from the clock of one site, which may differ
//! from this site's clock by more than the freeze lasts. Each node therefore times a freeze itself.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::sites::envelope::CLOCK_SKEW_MAX;
use quorate_base::env::Monotonic;
use quorate_registry::Registry;
use quorate_registry::settings::Freeze;

use super::Placements;

/// The freeze of each bucket, with the time at which this node first saw it.
#[derive(Default)]
pub(super) struct Freezes(Mutex<BTreeMap<String, (Freeze, Monotonic)>>);

impl Freezes {
    /// Drops the freezes that have ended.
    pub(super) fn prune(&self, registry: &Registry) {
        let current = |name: &str| registry.bucket(name)?.settings.placement.clone()?.frozen;
        self.0.lock().retain(|name, _| current(name).is_some());
    }
}

impl Placements {
    /// Returns a lower bound on the time for which the bucket `name` has been frozen.
    pub(super) fn freeze_age(&self, name: &str, freeze: &Freeze) -> Duration {
        let (now, by_date) = (self.clock().monotonic(), self.age_of(freeze.since));
        let mut seen = self.freezes.0.lock();
        let first = seen.get(name).filter(|(known, _)| known == freeze).map_or(now, |(_, at)| *at);
        seen.insert(name.to_owned(), (freeze.clone(), first));
        // Restarts must not extend a freeze without limit.
        now.since(first).max(by_date.saturating_sub(CLOCK_SKEW_MAX))
    }

    /// Returns the time until this node may end a freeze.
    pub(super) fn freeze_remaining(&self, name: &str, freeze: &Freeze) -> Duration {
        let limit = Duration::from_millis(freeze.until.0.saturating_sub(freeze.since.0));
        limit.saturating_sub(self.freeze_age(name, freeze))
    }
}
