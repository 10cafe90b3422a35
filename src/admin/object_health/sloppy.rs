//! The passes over this node's queue of sloppy writes. They find the objects that were written to so
//! few replicas that an outage which the bucket otherwise tolerates makes them unreadable.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::{Monotonic, log};
use quorate_blob::ObjectName;
use quorate_catalog::Catalog;

use super::missing::REPORTED_MAX;

/// The pause after a pass as a multiple of its duration, and the limits of that pause.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause between two pages of a pass.
pub(super) const PAGE_PAUSE: Duration = Duration::from_millis(10);

/// A pass in progress.
struct Pass {
    started: Monotonic,
    /// The node's activity at the start, unless an entry stays in the queue.
    activity: Option<u64>,
    position: Bytes,
    unreadable: BTreeSet<ObjectName>,
}

/// The state of the passes.
#[derive(Default)]
pub(super) struct SloppyWrites {
    pass: Option<Pass>,
    /// The earliest start of the next pass.
    not_before: Option<Monotonic>,
    /// The node's activity at the start of the last pass, if that pass emptied the queue.
    pub(super) clean_at: Option<u64>,
    /// The first unreadable objects of the last pass. One is enough to start a search.
    unreadable: BTreeSet<ObjectName>,
}

impl SloppyWrites {
    /// Returns the unreadable objects that the last pass and the current one have found.
    pub(super) fn unreadable(&self) -> Vec<ObjectName> {
        let current = self.pass.iter().flat_map(|pass| &pass.unreadable);
        self.unreadable.iter().chain(current).cloned().collect()
    }

    /// Ends the pause before the next pass.
    pub(super) fn expedite(&mut self) {
        self.not_before = None;
    }

    /// Checks one page if a pass is due. Returns whether the pass has more pages.
    pub(super) async fn step(&mut self, catalog: &Catalog) -> bool {
        let clock = &catalog.coordinator().context().clock;
        let started = clock.monotonic();
        if self.not_before.is_some_and(|time| started < time) {
            return false;
        }
        let activity = Some(catalog.coordinator().context().activity().count());
        let first = Pass { started, activity, position: Bytes::new(), unreadable: BTreeSet::new() };
        let mut pass = self.pass.take().unwrap_or(first);
        let checked = catalog.check_sloppy_bodies(&pass.position).await;
        let (found, pending, next) = checked.unwrap_or_else(|error| {
            log::debug!(%error, "failed to read the queue of sloppy writes");
            (self.unreadable(), 1, None)
        });
        pass.activity.take_if(|_| pending > 0);
        let room = REPORTED_MAX.saturating_sub(pass.unreadable.len());
        pass.unreadable.extend(found.into_iter().take(room));
        if let Some(position) = next {
            self.pass = Some(Pass { position, ..pass });
            return true;
        }
        let now = clock.monotonic();
        let pause = now.since(pass.started).saturating_mul(PAUSE_FACTOR);
        self.not_before = Some(now + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.clean_at = pass.activity;
        self.unreadable = pass.unreadable;
        false
    }
}
