//! The rules that decide when a segment is compacted, zeroed or closed early.
//!
//! Recent dead bytes are often followed by more in the same segment, so waiting saves copies. The
//! threshold for older dead bytes bounds both the wasted space and the write amplification: at 10%,
//! compaction writes at most nine bytes for each byte that it frees.

use std::time::Duration;

use super::log::SegmentLog;
use super::totals::SegmentUsage;
use quorate_base::env::UnixMillis;

/// The percentage of dead bytes at which a segment is compacted once waiting no longer pays.
pub const SETTLED_DEAD_PERCENT: u8 = 10;
/// The age of a segment's oldest dead chunk at which `SETTLED_DEAD_PERCENT` applies.
const SETTLING_TIME: Duration = Duration::from_secs(3600);

/// The thresholds of one compaction step.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    /// The percentage of dead bytes at which a segment is compacted regardless of their age.
    pub(super) dead_percent_min: u8,
    /// The current time, or `None` if ages are ignored.
    pub(super) now: Option<UnixMillis>,
    /// The age at which dead chunks are zeroed, if any.
    pub(super) zero_after: Option<Duration>,
}

impl Schedule {
    pub(super) fn should_compact(&self, segment: &SegmentUsage) -> bool {
        segment.is_dead_by(self.dead_percent_min)
            || (self.has_settled(segment) && segment.is_dead_by(SETTLED_DEAD_PERCENT))
    }

    pub(super) fn should_zero(&self, segment: &SegmentUsage) -> bool {
        let age = self.now.and_then(|now| segment.dead_for(now));
        segment.length > 0 && age.zip(self.zero_after).is_some_and(|(age, limit)| age >= limit)
    }

    /// Returns whether the active segment must be closed, so that its dead bytes can be reclaimed.
    pub(super) fn should_close(&self, segment: &SegmentUsage) -> bool {
        let is_eager = self.now.is_some() && self.dead_percent_min <= SETTLED_DEAD_PERCENT;
        let is_wasteful = segment.dead_since.is_some() && self.should_compact(segment);
        self.should_zero(segment) || (is_wasteful && (is_eager || self.has_settled(segment)))
    }

    /// Returns the time until the dead chunks of a segment must be dated or zeroed, if ever.
    pub(super) fn time_until_zeroing(&self, segment: &SegmentUsage) -> Option<Duration> {
        let (since, now) = segment.dead_since.filter(|_| segment.length > 0).zip(self.now)?;
        if since.0 > now.0 {
            return Some(Duration::ZERO);
        }
        Some(self.zero_after?.saturating_sub(segment.dead_for(now)?))
    }

    fn has_settled(&self, segment: &SegmentUsage) -> bool {
        let is_old = |now| segment.dead_for(now).is_none_or(|age| age >= SETTLING_TIME);
        self.now.is_some_and(is_old) || self.should_zero(segment)
    }
}

impl SegmentLog {
    /// Returns the time until [`SegmentLog::compact_by_age`] can have work at any threshold down to
    /// [`SETTLED_DEAD_PERCENT`], or `None` if only a write or a deletion can create work.
    #[must_use]
    pub fn time_until_compaction(
        &self,
        now: UnixMillis,
        zero_after: Option<Duration>,
    ) -> Option<Duration> {
        let schedule =
            Schedule { dead_percent_min: SETTLED_DEAD_PERCENT, now: Some(now), zero_after };
        let usage = &self.inner.usage;
        // A deletion or an upload that is in progress can leave dead chunks without a further event.
        if !usage.totals().are_complete() || !usage.state.lock().pinned.is_empty() {
            return Some(Duration::ZERO);
        }
        let totals = usage.totals();
        let last = totals.active().map(|(number, _)| number);
        let times = totals.segments.iter().filter_map(|(number, segment)| {
            let is_due = match Some(*number) < last {
                true => segment.live == 0 || schedule.should_compact(segment),
                false => schedule.should_close(segment),
            };
            match is_due || segment.open > 0 {
                true => Some(Duration::ZERO),
                false => schedule.time_until_zeroing(segment),
            }
        });
        times.min()
    }
}
