//! A period that recurs every day, such as `02:00-06:00`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

use super::clock::UnixMillis;

const MINUTES_PER_DAY: u64 = 24 * 60;
const MINUTE_MS: u64 = 60_000;
pub(super) const DAY: Duration = Duration::from_secs(MINUTES_PER_DAY * 60);

/// A daily period in UTC, which may span midnight. The default is `02:00-06:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct DailyWindow {
    /// The start, in minutes after midnight.
    start: u64,
    /// The length in minutes, from 1 to a whole day.
    length: u64,
}

impl Default for DailyWindow {
    fn default() -> Self {
        Self { start: 2 * 60, length: 4 * 60 }
    }
}

impl DailyWindow {
    /// Returns the time until the window opens, which is zero while it is open.
    #[must_use]
    pub const fn opens_in(self, now: UnixMillis) -> Duration {
        let day = MINUTES_PER_DAY * MINUTE_MS;
        let since_start = (now.0 % day + day - self.start * MINUTE_MS) % day;
        let is_open = since_start < self.length * MINUTE_MS;
        Duration::from_millis(if is_open { 0 } else { day - since_start })
    }
}

/// The error for text that is not a daily window.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid window {0:?}: use two different times of day in UTC, such as \"02:00-06:00\", or \
     \"00:00-24:00\" for the whole day"
)]
pub struct InvalidDailyWindow(String);

/// Parses a time such as `2`, `02:30` or `2:30pm`, and returns the minutes after midnight.
fn parse_time(text: &str) -> Option<u64> {
    let (text, half_day) = match (text.strip_suffix("am"), text.strip_suffix("pm")) {
        (Some(text), _) => (text, Some(0)),
        (_, Some(text)) => (text, Some(12)),
        _ => (text, None),
    };
    let (hour, minute) = text.split_once(':').unwrap_or((text, "00"));
    let hour = match (hour.parse::<u8>().ok()?, half_day) {
        (hour, None) => hour,
        (hour @ 1..=12, Some(offset)) => hour % 12 + offset,
        _ => return None,
    };
    let minute = minute.parse::<u8>().ok().filter(|it| *it < 60 && minute.len() == 2)?;
    Some(u64::from(hour) * 60 + u64::from(minute)).filter(|it| *it <= MINUTES_PER_DAY)
}

impl FromStr for DailyWindow {
    type Err = InvalidDailyWindow;

    fn from_str(text: &str) -> Result<Self, InvalidDailyWindow> {
        let plain = text.to_lowercase().replace(char::is_whitespace, "").replace("to", "-");
        let times = plain.trim_end_matches("utc").split_once(['-', '–']);
        let window = times.and_then(|(start, end)| {
            let (start, end) = (parse_time(start)?, parse_time(end)?);
            let length = if start <= end { end - start } else { end + MINUTES_PER_DAY - start };
            (length > 0).then_some(Self { start: start % MINUTES_PER_DAY, length })
        });
        window.ok_or_else(|| InvalidDailyWindow(text.to_owned()))
    }
}

impl TryFrom<String> for DailyWindow {
    type Error = InvalidDailyWindow;

    fn try_from(text: String) -> Result<Self, InvalidDailyWindow> {
        text.parse()
    }
}

impl fmt::Display for DailyWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (start, end) = (self.start, (self.start + self.length - 1) % MINUTES_PER_DAY + 1);
        write!(f, "{:02}:{:02}-{:02}:{:02}", start / 60, start % 60, end / 60, end % 60)
    }
}

#[cfg(test)]
mod tests {
    use super::{DailyWindow, UnixMillis};

    #[test]
    fn common_spellings_are_accepted_and_others_are_rejected() {
        let parse = |text: &str| text.parse::<DailyWindow>().map(|it| it.to_string()).ok();
        for text in ["02:00-06:00", "2-6", " 2:00 – 6:00 UTC", "2am to 6 AM"] {
            assert_eq!(parse(text), Some(DailyWindow::default().to_string()), "{text}");
        }
        assert_eq!(parse("11:30pm-12am").as_deref(), Some("23:30-24:00"));
        assert_eq!(parse("0-24").as_deref(), Some("00:00-24:00"));
        for text in ["", "2", "2-2", "24-0", "2-25", "2:60-6", "2:5-6", "13pm-2", "2-6 CET"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn window_may_span_midnight() {
        let window: DailyWindow = "22-2".parse().unwrap();
        let wait = |hour: u64| window.opens_in(UnixMillis((48 + hour) * 3_600_000)).as_secs();

        assert_eq!([21, 22, 23, 1, 2].map(|hour| wait(hour) / 3_600), [1, 0, 0, 0, 20]);
    }
}
