//! The agenda of a stored queue that is not ordered by time. It remembers when each page of the
//! queue has work, so that a job rereads only the pages that have changed or become due. This module
//! performs no I/O.

use std::collections::BTreeMap;
use std::ops::Bound;

use parking_lot::Mutex;

use crate::meta::KeyRange;

/// A time after every due time, in milliseconds since the Unix epoch.
pub const NEVER: u64 = 1 << 48;

/// Returns the first time at which `is_due` holds, or [`NEVER`]. `is_due` must hold at all later
/// times too. A schedule that is derived in this way cannot disagree with the rule that it serves.
pub fn earliest(is_due: impl Fn(u64) -> bool) -> u64 {
    let (mut low, mut high) = (if is_due(NEVER) { 0 } else { NEVER }, NEVER);
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if is_due(middle) { (low, middle) } else { (middle + 1, high) };
    }
    low
}

/// The result of reading a page. The default value is due at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct PageSummary {
    /// The time at which the first entry is due.
    pub due: u64,
    /// The page's share of the queue's gauge.
    pub amount: u64,
}

#[derive(Clone, Copy, Default)]
struct Page {
    summary: PageSummary,
    /// Whether the page has a change that may not be durable yet.
    is_changed: bool,
}

/// The pages of a queue, by first key.
pub struct Agenda {
    range: KeyRange,
    pages: Mutex<BTreeMap<Vec<u8>, Page>>,
}

impl Agenda {
    /// Creates the agenda of the queue in `range`, with one page that is due at once.
    #[must_use]
    pub fn new(range: KeyRange) -> Self {
        Self { pages: Mutex::new([(range.start.clone(), Page::default())].into()), range }
    }

    /// Records a change of `key`, unless the key belongs to another queue.
    pub fn record_change(&self, key: &[u8]) {
        self.count_change(key, 0);
    }

    /// Works like [`Agenda::record_change`], and also adds `amount` to the gauge. The next read of the
    /// page replaces this estimate.
    pub fn count_change(&self, key: &[u8], amount: i64) {
        if key < &self.range.start[..] || self.range.end.as_deref().is_some_and(|end| key >= end) {
            return;
        }
        let (mut pages, up_to) = (self.pages.lock(), (Bound::Unbounded, Bound::Included(key)));
        if let Some((_, page)) = pages.range_mut::<[u8], _>(up_to).next_back() {
            page.is_changed = true;
            page.summary.amount = page.summary.amount.saturating_add_signed(amount);
        }
    }

    /// Makes the changed pages due. If it returns `true`, the caller must wait for pending commits.
    pub fn collect_changes(&self) -> bool {
        let mut has_changes = false;
        for page in self.pages.lock().values_mut().filter(|page| page.is_changed) {
            (page.summary.due, page.is_changed, has_changes) = (0, false, true);
        }
        has_changes
    }

    /// Makes all pages due, because the rules for their due times have changed.
    pub fn invalidate(&self) {
        self.pages.lock().values_mut().for_each(|page| page.summary.due = 0);
    }

    /// Returns the first page that starts at or after `from` and is due at `now`.
    #[must_use]
    pub fn next_due(&self, from: Vec<u8>, now: u64) -> Option<KeyRange> {
        let pages = self.pages.lock();
        let mut rest = pages.range(from..).skip_while(|(_, page)| page.summary.due > now);
        let start = rest.next()?.0.clone();
        let end = rest.next().map(|(key, _)| key).or(self.range.end.as_ref()).cloned();
        Some(KeyRange { start, end })
    }

    /// Records the summary of the page at `start`, or `None` if the page is empty. If the read
    /// stopped at `unread`, a new page begins there.
    pub fn record_page(&self, start: &[u8], unread: Option<&[u8]>, summary: Option<PageSummary>) {
        let mut pages = self.pages.lock();
        let Page { summary: before, is_changed } = pages.remove(start).unwrap_or_default();
        if let Some(unread) = unread {
            let amount = before.amount.saturating_sub(summary.map_or(0, |it| it.amount));
            pages.insert(
                unread.to_vec(),
                Page { summary: PageSummary { due: 0, amount }, is_changed },
            );
        }
        if summary.is_none()
            && let Some((_, previous)) = pages.range_mut(..start.to_vec()).next_back()
        {
            previous.is_changed |= is_changed;
            return;
        }
        let summary = summary.unwrap_or(PageSummary { due: NEVER, amount: 0 });
        pages.insert(start.to_vec(), Page { summary, is_changed });
    }

    /// Returns the time at which the first page is due.
    #[must_use]
    pub fn first_due(&self) -> u64 {
        let due = |page: &Page| if page.is_changed { 0 } else { page.summary.due };
        self.pages.lock().values().map(due).min().unwrap_or(NEVER)
    }

    /// Returns the sum of the pages' amounts.
    #[must_use]
    pub fn gauge(&self) -> i64 {
        let sum =
            self.pages.lock().values().map(|it| it.summary.amount).fold(0, u64::saturating_add);
        i64::try_from(sum).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::{Agenda, KeyRange, NEVER, PageSummary, earliest};

    const WAITING: Option<PageSummary> = Some(PageSummary { due: 100, amount: 1 });

    fn two_pages() -> Agenda {
        let agenda = Agenda::new(KeyRange { start: Vec::new(), end: None });
        agenda.record_page(b"", Some(b"m"), WAITING);
        agenda.record_page(b"m", None, WAITING);
        agenda
    }

    #[test]
    fn only_a_changed_page_is_read_before_it_is_due() {
        let agenda = two_pages();
        assert_eq!(agenda.next_due(Vec::new(), 99), None);
        agenda.record_change(b"x");
        assert!(agenda.collect_changes());
        assert_eq!(agenda.next_due(Vec::new(), 99).unwrap().start, b"m");
        assert_eq!(agenda.next_due(Vec::new(), 100).unwrap().end.unwrap(), b"m");
    }

    #[test]
    fn a_change_during_the_read_of_an_empty_page_is_not_lost() {
        let agenda = two_pages();
        agenda.record_change(b"x");
        agenda.record_page(b"m", None, None);
        assert!(agenda.collect_changes());
        assert_eq!(agenda.next_due(Vec::new(), 0), Some(KeyRange { start: Vec::new(), end: None }));
    }

    #[test]
    fn the_gauge_follows_changes_before_and_during_a_pass() {
        let agenda = two_pages();
        agenda.count_change(b"x", 5);
        assert_eq!(agenda.gauge(), 7);
        agenda.record_page(b"m", Some(b"p"), WAITING);
        assert_eq!(agenda.gauge(), 7);
        agenda.count_change(b"x", -2);
        assert_eq!(agenda.gauge(), 5);
    }

    #[test]
    fn the_earliest_time_is_exact() {
        for time in [0, 1, 1_800_000_000_001, NEVER] {
            assert_eq!(earliest(|now| now >= time), time);
        }
        assert_eq!(earliest(|_| false), NEVER);
    }
}
