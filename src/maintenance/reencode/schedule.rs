//! The re-encoding schedule of one index shard. It determines when objects that do not match their
//! storage class are counted and rewritten. It also determines when the shard stops blocking a
//! shrinking plan (a membership change that shortens the preference lists). This module performs no
//! I/O.

use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_base::ring::LayoutVersion;
use quorate_base::types::ExponentialBackoff;
use quorate_catalog::index::{Mismatch, MismatchCounts, RowForm, ShardStatus};

use super::scan::Cursor;

/// The interval at which a shard without mismatches is recounted, in case a write went unnoticed.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The pause after a count is `PAUSE_FACTOR` times the count's duration, and at least `PAUSE_MIN`.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_FACTOR: u32 = 20;

/// The backoff after a failure doubles from `BACKOFF_MIN` up to a limit. The limit is lower while a
/// plan is waiting.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);
const BACKOFF_MAX_IN_PLAN: Duration = Duration::from_secs(15);

/// The kind of a pass over a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PassKind {
    Count,
    Rewrite,
}

/// A pass in progress.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) kind: PassKind,
    pub(super) cursor: Cursor,
    /// The forms that the pass looks up in the job index, or `None` if it scans all records.
    pub(super) forms: Option<Vec<RowForm>>,
    pub(super) started_at: Monotonic,
    /// The mismatches that a count has found so far.
    pub(super) found: MismatchCounts,
    /// Whether a rewrite has changed any body so far.
    pub(super) has_rewritten: bool,
    /// The last failure of a single body.
    pub(super) failure: Option<String>,
}

/// The schedule of one shard under one policy and plan.
#[derive(Debug)]
pub(super) struct Schedule {
    /// The shrinking plan that waits for this shard.
    pub(super) plan: Option<LayoutVersion>,
    pub(super) status: ShardStatus,
    pub(super) pass: Option<Pass>,
    /// The longest time between choosing the extents of a body and committing its record.
    settle: Duration,
    /// The earliest start time of a count that can clear the shard.
    settled_at: Monotonic,
    count_at: Monotonic,
    pause_ends_at: Monotonic,
    retry_at: Monotonic,
    /// Whether a mismatching record has arrived since the last count began.
    is_dirty: bool,
    /// Whether the last pass was a count, so that a rewrite may follow.
    is_counted: bool,
    /// The number of underprotected objects, if a count has established it.
    pub(super) underprotected: Option<u64>,
    /// The number of failed attempts since the last success.
    pub(super) failures: u32,
}

impl Schedule {
    /// Returns whether a count has shown that no body has `mismatch`.
    pub(super) fn has_none(&self, mismatch: Mismatch) -> bool {
        match mismatch {
            Mismatch::Underprotected => self.underprotected == Some(0),
            _ => self.status.census.as_ref().is_some_and(|it| it.of(mismatch).objects == 0),
        }
    }

    pub(super) fn new(plan: Option<LayoutVersion>, now: Monotonic, settle: Duration) -> Self {
        Self {
            plan,
            status: ShardStatus::default(),
            pass: None,
            settle,
            settled_at: now + settle,
            count_at: now,
            pause_ends_at: now,
            retry_at: now,
            is_dirty: false,
            is_counted: false,
            underprotected: None,
            failures: 0,
        }
    }

    /// Records the arrival of a record with `mismatch`.
    pub(super) fn record_write(&mut self, mismatch: Mismatch, now: Monotonic) {
        self.is_dirty = true;
        self.underprotected
            .take_if(|objects| *objects == 0 && mismatch == Mismatch::Underprotected);
        if mismatch == Mismatch::TooWide {
            self.status.cleared_for = None;
            self.settled_at = self.settled_at.max(now);
            self.pause_ends_at = now;
        }
    }

    /// Returns the kind of pass that is due, if any. `min_urgency` is the least urgent mismatch
    /// that may be rewritten.
    pub(super) fn due(&self, now: Monotonic, min_urgency: Option<Mismatch>) -> Option<PassKind> {
        if now < self.retry_at {
            return None;
        }
        let has_work =
            min_urgency.zip(self.status.census.as_ref()).is_some_and(|(min_urgency, census)| {
                census.0.iter().any(|(kind, amount)| *kind >= min_urgency && amount.objects > 0)
            });
        match self.pass.as_ref().map(|pass| pass.kind) {
            Some(PassKind::Rewrite) if has_work => Some(PassKind::Rewrite),
            Some(_) => Some(PassKind::Count),
            None if has_work && self.is_counted => Some(PassKind::Rewrite),
            None => (now >= self.count_at || (self.is_dirty && now >= self.pause_ends_at))
                .then_some(PassKind::Count),
        }
    }

    /// Takes the pass in progress, or starts a pass of `kind`. A rewrite that has no work left ends
    /// early.
    pub(super) fn take_pass(&mut self, kind: PassKind, now: Monotonic) -> Pass {
        match self.pass.take() {
            Some(pass) if pass.kind == kind => return pass,
            Some(pass) => self.end(pass, now),
            None => {}
        }
        self.is_dirty &= kind != PassKind::Count;
        let (cursor, found) = (Cursor::start(), MismatchCounts::default());
        Pass {
            kind,
            cursor,
            forms: None,
            started_at: now,
            found,
            has_rewritten: false,
            failure: None,
        }
    }

    /// Returns whether no plan, pass or write needs the shard at the moment.
    pub(super) fn is_idle(&self) -> bool {
        self.plan.is_none() && self.is_counted && self.pass.is_none() && !self.is_dirty
    }

    /// Records a failure and backs off.
    pub(super) fn fail(&mut self, failure: Option<String>, now: Monotonic) {
        let limit = if self.plan.is_some() { BACKOFF_MAX_IN_PLAN } else { BACKOFF_MAX };
        self.retry_at = now + ExponentialBackoff::new(BACKOFF_MIN, limit).delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.status.wait_reason = failure;
    }

    /// Ends the backoff after a node has come back up.
    pub(super) fn retry(&mut self, now: Monotonic) {
        self.retry_at = self.retry_at.min(now);
    }

    /// Updates the schedule with the results of a finished pass.
    pub(super) fn end(&mut self, pass: Pass, now: Monotonic) {
        self.is_counted = pass.kind == PassKind::Count;
        self.count_at = now;
        if pass.has_rewritten {
            // A multipart completion or a tag change may have read a body before the rewrite, and
            // may still commit the old extents.
            self.settled_at = now + self.settle;
        }
        let is_success = match pass.kind {
            PassKind::Count => self.end_count(&pass, now),
            PassKind::Rewrite => pass.has_rewritten,
        };
        if pass.failure.is_some() || (pass.kind == PassKind::Rewrite && !is_success) {
            self.fail(pass.failure, now);
        } else if is_success {
            (self.failures, self.status.wait_reason) = (0, None);
        }
    }

    /// Returns whether the count found nothing to rewrite.
    fn end_count(&mut self, pass: &Pass, now: Monotonic) -> bool {
        let is_complete = pass.failure.is_none();
        let is_narrow = is_complete && pass.found.of(Mismatch::TooWide).objects == 0;
        let is_settled = pass.started_at >= self.settled_at;
        self.status.cleared_for = self.plan.filter(|_| is_narrow && is_settled);
        self.pause_ends_at =
            now + now.since(pass.started_at).saturating_mul(PAUSE_FACTOR).max(PAUSE_MIN);
        self.count_at = match self.plan {
            Some(_) if is_narrow && !is_settled => self.settled_at,
            // The job index reports when clients delete the remaining objects.
            None if is_complete => now + RECOUNT_INTERVAL,
            _ if is_complete && pass.found.0.is_empty() => now + RECOUNT_INTERVAL,
            // Recount soon, so that the health warning clears if clients delete the remaining
            // objects.
            _ => self.pause_ends_at,
        };
        // The body that could not be read may be the last underprotected one.
        let underprotected = pass.found.of(Mismatch::Underprotected).objects;
        if is_complete || underprotected > 0 {
            self.underprotected = Some(underprotected);
        }
        self.status.census = Some(pass.found.clone());
        pass.found.pending().objects == 0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{LayoutVersion, Mismatch, Monotonic, PassKind, Schedule};
    use quorate_base::env::{Clock, OsClock};
    use quorate_registry::settings::StorageAmount;

    const PLAN: Option<LayoutVersion> = Some(LayoutVersion(5));
    const SETTLE: Duration = Duration::from_secs(20);
    const ANY: Option<Mismatch> = Some(Mismatch::Outdated);

    fn count(schedule: &mut Schedule, now: Monotonic, found: Option<Mismatch>) {
        assert_eq!(schedule.due(now, ANY), Some(PassKind::Count));
        let mut pass = schedule.take_pass(PassKind::Count, now);
        found.into_iter().for_each(|mismatch| pass.found.add(mismatch, StorageAmount::one(1)));
        schedule.end(pass, now);
    }

    #[test]
    fn a_shard_is_cleared_only_by_a_count_that_begins_after_the_last_rewrite_has_settled() {
        let start = OsClock::new().monotonic();
        let mut schedule = Schedule::new(PLAN, start, SETTLE);
        count(&mut schedule, start, Some(Mismatch::TooWide));
        let later = start + SETTLE;
        assert_eq!(schedule.due(later, ANY), Some(PassKind::Rewrite));
        let mut pass = schedule.take_pass(PassKind::Rewrite, later);
        pass.has_rewritten = true;
        schedule.end(pass, later);

        count(&mut schedule, later, None);
        assert_eq!((schedule.status.cleared_for, schedule.due(later, ANY)), (None, None));
        count(&mut schedule, later + SETTLE, None);
        assert_eq!(schedule.status.cleared_for, PLAN);
    }

    #[test]
    fn a_failed_count_does_not_clear_the_underprotected_objects() {
        let now = OsClock::new().monotonic();
        let mut schedule = Schedule::new(None, now, SETTLE);
        count(&mut schedule, now, Some(Mismatch::Underprotected));

        let mut pass = schedule.take_pass(PassKind::Count, now);
        pass.failure = Some("a manifest is unreadable".to_owned());
        schedule.end(pass, now);

        assert_eq!(schedule.underprotected, Some(1));
    }

    #[test]
    fn a_wide_body_that_arrives_during_a_count_keeps_the_shard_from_being_cleared() {
        let start = OsClock::new().monotonic();
        let mut schedule = Schedule::new(PLAN, start, SETTLE);
        let pass = schedule.take_pass(PassKind::Count, start + SETTLE);
        let later = start + 2 * SETTLE;

        schedule.record_write(Mismatch::TooWide, later);
        schedule.end(pass, later);

        assert_eq!(schedule.status.cleared_for, None);
        assert_eq!(schedule.due(later, ANY), Some(PassKind::Count));
    }

    #[test]
    fn a_clean_shard_is_left_alone_until_a_mismatching_record_arrives() {
        let start = OsClock::new().monotonic();
        let mut schedule = Schedule::new(None, start, SETTLE);
        count(&mut schedule, start, None);
        let later = start + Duration::from_secs(3600);
        assert_eq!(schedule.due(later, ANY), None);

        schedule.record_write(Mismatch::Outdated, later);

        assert_eq!(schedule.due(later, ANY), Some(PassKind::Count));
    }
}
