//! The times in which a copy lagged behind its source. Its state at such a time lacks writes, so a
//! restore to it is incomplete. This module performs no I/O.

use serde::{Deserialize, Serialize};

/// The number of gaps that a copy records. Older ones are merged.
const GAPS_MAX: usize = 8;

/// A time in which a copy lagged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Gap {
    /// The second of the oldest delayed change, in Unix time.
    from: u64,
    /// The second in which the copy had caught up, in Unix time; `null` while it lags.
    until: Option<u64>,
}

/// The times in which a copy lagged, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps(Vec<Gap>);

impl Gaps {
    /// Records that the copy has lagged since the second `since`, or that it keeps up at `now`.
    pub fn observe(&mut self, since: Option<u64>, now: u64) {
        match (self.0.last_mut().filter(|it| it.until.is_none()), since) {
            (Some(open), None) => open.until = Some(now),
            (None, Some(from)) => self.0.push(Gap { from, until: None }),
            _ => {}
        }
        if self.0.len() > GAPS_MAX {
            let closest = (1..self.0.len()).min_by_key(|it| {
                self.0[*it].from.saturating_sub(self.0[it - 1].until.unwrap_or(0))
            });
            if let Some(index) = closest {
                self.0[index - 1].until = self.0.remove(index).until;
            }
        }
    }

    /// Returns whether the copy lagged in this second.
    #[must_use]
    pub fn contains(&self, second: u64) -> bool {
        self.0.iter().any(|it| it.from <= second && it.until.is_none_or(|until| second < until))
    }
}

#[cfg(test)]
mod tests {
    use super::{GAPS_MAX, Gaps};

    #[test]
    fn no_gap_is_forgotten_at_the_limit() {
        let (mut gaps, starts) = (Gaps::default(), || (1..20).map(|it| it * it * 10));
        for from in starts() {
            gaps.observe(Some(from), from + 1);
            assert!(gaps.contains(u64::MAX));
            gaps.observe(None, from + 5);
        }

        assert_eq!(gaps.0.len(), GAPS_MAX);
        assert!(starts().all(|it| gaps.contains(it) && gaps.contains(it + 4)));
        assert!(![9, 3_609, 3_615].into_iter().any(|it| gaps.contains(it)));
    }
}
