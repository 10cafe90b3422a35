//! A token bucket that holds the tokens of one second. It performs no I/O and reads no clock.
//!
//! The balance may be negative. Such a debt represents tokens that were reserved before they
//! accrued, and it orders the waiting transfers: each one waits until its own part is repaid.

use std::time::Duration;

use quorate_base::env::Monotonic;

/// Units of the balance per token. One unit accrues per nanosecond at a rate of one token per
/// second, so the arithmetic is exact.
const UNITS_PER_TOKEN: i128 = 1_000_000_000;

/// The state of one rate limit.
#[derive(Clone, Debug)]
pub(super) struct TokenBucket {
    /// Tokens per second, which is also the capacity. It is at least 1.
    rate: u64,
    /// The balance at the time `updated`, in units of 1 / [`UNITS_PER_TOKEN`] tokens.
    balance: i128,
    updated: Monotonic,
}

fn units(tokens: u64) -> i128 {
    i128::from(tokens) * UNITS_PER_TOKEN
}

impl TokenBucket {
    /// Creates a full bucket that gains `rate` tokens per second.
    pub(super) fn full(rate: u64, now: Monotonic) -> Self {
        let rate = rate.max(1);
        Self { rate, balance: units(rate), updated: now }
    }

    /// Sets the rate, and adds the tokens that have accrued at that rate since the last call.
    pub(super) fn refill(&mut self, rate: u64, now: Monotonic) {
        self.rate = rate.max(1);
        self.balance = self.balance_at(now);
        self.updated = self.updated.max(now);
    }

    fn balance_at(&self, now: Monotonic) -> i128 {
        let elapsed = i128::try_from(now.since(self.updated).as_nanos()).unwrap_or(i128::MAX);
        let accrued = elapsed.saturating_mul(i128::from(self.rate));
        self.balance.saturating_add(accrued).min(units(self.rate))
    }

    /// Returns whether the bucket is full at `now`, and therefore equal to a new bucket.
    pub(super) fn is_full(&self, now: Monotonic) -> bool {
        self.balance_at(now) == units(self.rate)
    }

    /// Returns whether the bucket holds `tokens`. For 0, it returns whether there is no debt.
    pub(super) fn holds(&self, tokens: u64) -> bool {
        self.balance >= units(tokens)
    }

    /// Removes `tokens`, and returns the time until the resulting debt is repaid. The time is zero
    /// if the bucket held enough tokens.
    pub(super) fn take(&mut self, tokens: u64) -> Duration {
        self.balance = self.balance.saturating_sub(units(tokens));
        let nanos = self.balance.min(0).unsigned_abs().div_ceil(u128::from(self.rate));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns `tokens` that were taken but not used.
    pub(super) fn refund(&mut self, tokens: u64) {
        self.balance = self.balance.saturating_add(units(tokens)).min(units(self.rate));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::{prop_assert, proptest};

    use super::TokenBucket;
    use quorate_base::env::Monotonic;

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    /// Returns whether no interval contains more tokens than its length plus one second allows.
    /// `uses` lists the times and amounts in chronological order. `slack` is an additional number
    /// of nanoseconds.
    fn respects(rate: u64, uses: &[(Monotonic, u64)], slack: u128) -> bool {
        (0..uses.len()).all(|first| {
            let mut total = 0;
            uses[first..].iter().all(|(time, tokens)| {
                total += u128::from(*tokens) * 1_000_000_000;
                let nanos = time.since(uses[first].0).as_nanos() + 1_000_000_000 + slack;
                total <= u128::from(rate) * nanos
            })
        })
    }

    #[test]
    fn an_idle_bucket_saves_the_tokens_of_only_one_second() {
        let mut bucket = TokenBucket::full(10, at(0));
        bucket.take(10);

        bucket.refill(10, at(99));
        assert!(!bucket.holds(1));
        bucket.refill(10, at(100));
        assert!(bucket.holds(1) && !bucket.is_full(at(999)) && bucket.is_full(at(1_000)));
        bucket.refill(10, at(3_600_000));
        assert!(bucket.holds(10) && !bucket.holds(11));
    }

    #[test]
    fn reservations_wait_in_order_and_a_refund_shortens_the_queue() {
        let mut bucket = TokenBucket::full(100, at(0));

        let waits = [100, 50, 50].map(|tokens| bucket.take(tokens).as_millis());
        bucket.refund(50);

        assert_eq!(waits, [0, 500, 1_000]);
        assert_eq!(bucket.take(10), Duration::from_millis(600));
    }

    #[test]
    fn a_new_rate_applies_to_the_balance_and_to_the_debt() {
        let mut bucket = TokenBucket::full(1_000, at(0));

        bucket.refill(2, at(0));
        assert_eq!(bucket.take(202), Duration::from_secs(100));
        bucket.refill(1_000, at(200));
        assert!(bucket.holds(0) && !bucket.holds(1));
    }

    #[test]
    fn an_earlier_time_adds_no_tokens() {
        let mut bucket = TokenBucket::full(10, at(1_000));
        bucket.take(10);

        bucket.refill(10, at(0));
        bucket.refill(10, at(1_000));

        assert!(!bucket.holds(1));
    }

    #[test]
    fn extreme_values_do_not_overflow() {
        for rate in [0, 1, u64::MAX] {
            let mut bucket = TokenBucket::full(rate, at(0));
            bucket.take(u64::MAX);
            assert!(bucket.take(u64::MAX) >= Duration::from_secs(1));
            bucket.refund(u64::MAX);
            bucket.refill(rate, Monotonic(Duration::MAX));
            assert!(bucket.holds(1));
        }
    }

    proptest! {
        #[test]
        fn admitted_requests_never_exceed_the_rate(
            rate in 1..40u64,
            gaps in vec(0..60u64, 1..300),
        ) {
            let (mut bucket, mut now, mut uses) = (TokenBucket::full(rate, at(0)), 0, Vec::new());
            for gap in gaps {
                // An occasional long pause lets the bucket fill up.
                now += if gap == 59 { 5_000 } else { gap };
                bucket.refill(rate, at(now));
                if bucket.holds(1) {
                    bucket.take(1);
                    uses.push((at(now), 1));
                }
            }
            prop_assert!(respects(rate, &uses, 0));
        }

        #[test]
        fn a_client_within_the_rate_is_never_rejected(
            rate in 1..5_000u64,
            delays in vec(0..1_000u64, 1..200),
        ) {
            let mut now = at(0);
            let mut bucket = TokenBucket::full(rate, now);
            bucket.take(rate);
            for delay in delays {
                now = now + Duration::from_nanos(1_000_000_000u64.div_ceil(rate) + delay);
                bucket.refill(rate, now);
                prop_assert!(bucket.holds(1) && bucket.take(1).is_zero());
            }
        }

        #[test]
        fn reserved_bytes_never_exceed_the_rate_and_wait_no_longer_than_needed(
            rate in 1_000..1_000_000u64,
            steps in vec((0..400u64, 1..=1_000u64), 1..200),
        ) {
            let (mut bucket, mut now, mut uses) = (TokenBucket::full(rate, at(0)), 0, Vec::new());
            for (gap, thousandths) in steps {
                now += gap;
                let bytes = rate * thousandths / 1_000;
                bucket.refill(rate, at(now));
                let wait = bucket.take(bytes);
                if let Some(shorter) = wait.checked_sub(Duration::from_nanos(1)) {
                    let mut earlier = bucket.clone();
                    earlier.refill(rate, at(now) + shorter);
                    prop_assert!(!earlier.holds(0));
                }
                uses.push((at(now) + wait, bytes));
            }
            prop_assert!(uses.is_sorted_by_key(|(time, _)| *time));
            // Each wait is rounded up to a whole nanosecond.
            prop_assert!(respects(rate, &uses, 1));
        }
    }
}
