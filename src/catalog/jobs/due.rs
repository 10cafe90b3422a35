//! The lifecycle backlog, which consists of the due keys of lifecycle rules and of key-value expiry.
//!
//! This backlog never slows writers, because fewer writes would reduce it only a lifetime later.

use std::time::Duration;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::env::{Backlog, BacklogReport};
use quorate_macros::boxed;
use quorate_store::{KeyRange, NEVER};

/// The number of entries that are counted at once.
const COUNTED_ENTRIES: usize = 4_096;

/// A worker that contributes to the lifecycle backlog.
#[derive(Clone, Copy)]
pub enum Schedule {
    /// The keys to which a lifecycle rule applies.
    Rules,
    /// The key-value entries that expire.
    Values,
}

/// A running count of the due entries of a schedule, whose keys begin with a prefix and a time. The
/// count reads each entry once, and reads no entry that is not due.
pub struct DueKeys {
    prefix: &'static [u8],
    /// The first key that has not been counted.
    uncounted: Vec<u8>,
    /// The size, in bytes.
    pub size: u64,
    /// The time of the first counted entry, in milliseconds since the Unix epoch.
    oldest: Option<u64>,
}

impl DueKeys {
    /// Starts a count at the key `from`.
    pub fn new(prefix: &'static [u8], from: &[u8]) -> Self {
        Self { prefix, uncounted: from.to_vec(), size: 0, oldest: None }
    }

    /// Returns the time at which an entry is due.
    pub fn time_of(&self, entry: &[u8]) -> Option<u64> {
        entry.strip_prefix(self.prefix)?.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Adds an entry that follows all counted ones.
    pub fn add(&mut self, entry: &[u8]) {
        self.size += 1;
        self.oldest = self.oldest.or(self.time_of(entry));
    }

    /// Removes the first counted entry.
    pub fn remove(&mut self, entry: &[u8]) {
        self.size = self.size.saturating_sub(1);
        self.oldest = self.time_of(entry).filter(|_| self.size > 0);
    }

    /// Adds this node's own entries that have become due by `now`.
    #[boxed]
    pub async fn count_until(
        &mut self,
        catalog: &Catalog,
        now: u64,
        is_own: &(dyn Fn(&Bytes) -> bool + Sync),
    ) -> Result<(), CatalogError> {
        let end = [self.prefix, &now.saturating_add(1).to_be_bytes()].concat();
        while self.uncounted < end {
            let range = KeyRange { start: self.uncounted.clone(), end: Some(end.clone()) };
            let page = catalog.index_entries(range, COUNTED_ENTRIES).await?;
            page.iter().filter(|(key, _)| is_own(key)).for_each(|(key, _)| self.add(key));
            self.uncounted = match page.get(COUNTED_ENTRIES - 1) {
                Some((last, _)) => [&last[..], &[0]].concat(),
                None => end.clone(),
            };
        }
        Ok(())
    }

    /// Returns the time for which the first counted entry has been due.
    pub fn age(&self, now: u64) -> Duration {
        Duration::from_millis(self.oldest.map_or(0, |oldest| now.saturating_sub(oldest)))
    }
}

/// Returns the total size, with the age of the part that has used up more of its tolerated age.
fn combine([rules, values]: [BacklogReport; 2]) -> BacklogReport {
    let urgency = |it: BacklogReport| {
        if it.age.is_zero() { 0.0 } else { it.age.div_duration_f64(it.tolerated_age) }
    };
    let urgent = if urgency(rules) > urgency(values) { rules } else { values };
    BacklogReport { size: rules.size.saturating_add(values.size), ..urgent }
}

impl Catalog {
    /// Returns the time of the first entry in the schedule with `prefix`, or [`NEVER`].
    #[boxed]
    pub async fn first_due(&self, prefix: &'static [u8]) -> Result<u64, CatalogError> {
        let first = self.index_entries(KeyRange::prefix(prefix), 1).await?.pop();
        Ok(first.map_or(NEVER, |(key, _)| DueKeys::new(prefix, prefix).time_of(&key).unwrap_or(0)))
    }

    /// Returns how long an idle job may rest if its work is `due` at that time. The limit is a day.
    pub fn time_until(&self, due: u64) -> Duration {
        let now = self.coordinator.context().time_of_day().0;
        Duration::from_millis(due.saturating_sub(now).min(24 * 3_600_000))
    }

    /// Reports one worker's part of the lifecycle backlog.
    pub fn report_due_keys(&self, schedule: Schedule, report: BacklogReport) {
        let mut parts = self.jobs.due_keys.lock();
        parts[schedule as usize] = report;
        self.pacer().report(Backlog::Lifecycle, combine(*parts));
    }
}

#[cfg(test)]
mod tests {
    use super::{BacklogReport, Duration, combine};

    fn report(size: u64, age: u64, tolerated: u64) -> BacklogReport {
        let (age, tolerated_age) = (Duration::from_secs(age), Duration::from_secs(tolerated));
        BacklogReport { size, age, tolerated_age, is_saturated: false }
    }

    #[test]
    fn neither_schedule_hides_that_the_other_is_late() {
        assert_eq!(combine([report(5, 3_600, 43_200), report(2, 20, 10)]), report(7, 20, 10));
        assert_eq!(combine([report(5, 9, 8), BacklogReport::default()]), report(5, 9, 8));
    }
}
