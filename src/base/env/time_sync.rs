//! The kernel's report on the synchronization of the system clock, from adjtimex(2).
//!
//! A time service resets the kernel's error bound with each update, and the kernel raises that bound
//! by 500 µs per second. Setting the clock by hand marks it as unsynchronized.

use std::time::Duration;

use super::clock::UnixMillis;
use super::syscall_filter::survives_filtered_calls;

/// The error bound at which the kernel gives up on a clock, in microseconds.
const ERROR_MAX_US: u64 = 16_000_000;
/// The milliseconds in which the kernel raises the error bound by one microsecond.
const MILLIS_PER_ERROR_US: u64 = 2;
/// The largest difference between the kernel's time and that of the process, in seconds.
const DIFFERENCE_MAX_SECONDS: u64 = 2;

#[derive(Clone, Copy)]
struct Report {
    state: libc::c_int,
    error_us: u64,
    /// The kernel's time, in Unix seconds.
    seconds: u64,
}

impl Report {
    #[expect(unsafe_code, reason = "adjtimex is a foreign function")]
    fn read() -> Option<Self> {
        // SAFETY: the structure holds only numbers, and with no mode set the call only fills it in.
        let (state, values) = unsafe {
            let mut values: libc::timex = std::mem::zeroed();
            (libc::adjtimex(&raw mut values), values)
        };
        let error_us = values.maxerror.try_into().ok()?;
        Some(Self { state, error_us, seconds: values.time.tv_sec.try_into().ok()? })
    }

    fn age(self, wall: UnixMillis) -> Option<Duration> {
        let is_synchronized =
            (0..libc::TIME_ERROR).contains(&self.state) && self.error_us < ERROR_MAX_US;
        // A preloaded library can show the process another time than the one that is synchronized.
        let is_same_clock = self.seconds.abs_diff(wall.0 / 1_000) <= DIFFERENCE_MAX_SECONDS;
        (is_synchronized && is_same_clock)
            .then(|| Duration::from_millis(self.error_us * MILLIS_PER_ERROR_US))
    }
}

/// Implements [`Clock::sync_age`](super::Clock::sync_age) for a process whose clock shows `wall`.
pub(super) fn sync_age(wall: UnixMillis) -> Option<Duration> {
    survives_filtered_calls().then(Report::read)??.age(wall)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Report, UnixMillis};

    #[test]
    fn report_counts_only_for_the_synchronized_clock_that_it_describes() {
        let (wall, good) =
            (UnixMillis(9_000_500), Report { state: 0, error_us: 5_000, seconds: 9_000 });

        assert_eq!(good.age(wall), Some(Duration::from_secs(10)));
        assert_eq!(good.age(UnixMillis(9_060_000)), None);
        assert_eq!(Report { state: libc::TIME_ERROR, ..good }.age(wall), None);
        assert_eq!(Report { state: -1, ..good }.age(wall), None);
        assert_eq!(Report { error_us: 16_000_000, ..good }.age(wall), None);
    }
}
