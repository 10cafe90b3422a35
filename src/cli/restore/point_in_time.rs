//! The parser of `--to`, which accepts absolute and relative times.

use anyhow::{Context, ensure};
use time::macros::format_description;
use time::{Date, OffsetDateTime, Time};

use quorate_base::env::{Clock as _, OsClock};

/// A function that returns the local offset from UTC at a Unix time. Both are in seconds.
type Zone = fn(i64) -> Option<i64>;

const DAY: i64 = 86_400;

/// Works like [`parse`], with this machine's clock and time zone.
pub(crate) fn parse_now(text: &str) -> anyhow::Result<u64> {
    parse_at(text, OsClock::new().wall().0 / 1_000)
}

/// Works like [`parse`], with this machine's time zone.
pub(crate) fn parse_at(text: &str, now: u64) -> anyhow::Result<u64> {
    parse(text, i64::try_from(now)?, local_offset)
}

/// Returns the Unix time in seconds that `text` names, which must not be after `now`.
fn parse(text: &str, now: i64, zone: Zone) -> anyhow::Result<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let seconds = match lower.strip_prefix('@') {
        Some(unix) => unix.parse().ok(),
        None => age(&lower).map(|age| now - age).or_else(|| absolute(&lower, now, zone)),
    };
    ensure!(
        seconds <= Some(now),
        "cannot restore to '{text}', which is in the future; check the time zone"
    );
    seconds.and_then(|it| u64::try_from(it).ok()).with_context(|| {
        format!(
            "'{text}' is not a valid time; use a form such as '90m', '2 hours ago', '14:05', \
             'yesterday 18:00', '2026-03-01 14:05' or '2026-03-01T14:05:00Z'"
        )
    })
}

/// Parses a text such as `1h30m` or `2 days ago` into seconds.
fn age(text: &str) -> Option<i64> {
    let (mut rest, mut total) = (text.trim_start_matches('-').trim_end_matches("ago"), None);
    while !rest.is_empty() {
        let (count, tail) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit())?);
        let (unit, tail) =
            tail.split_at(tail.find(|it: char| it.is_ascii_digit()).unwrap_or(tail.len()));
        let unit = match unit.trim() {
            "s" | "sec" | "secs" | "second" | "seconds" => 1,
            "m" | "min" | "mins" | "minute" | "minutes" => 60,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600,
            "d" | "day" | "days" => DAY,
            "w" | "week" | "weeks" => 7 * DAY,
            _ => return None,
        };
        total =
            Some(count.parse::<i64>().ok()?.checked_mul(unit)?.checked_add(total.unwrap_or(0))?);
        rest = tail;
    }
    total
}

/// Parses a day, a time of day or both, and an optional offset from UTC.
fn absolute(text: &str, now: i64, zone: Zone) -> Option<i64> {
    let date = text
        .get(..10)
        .and_then(|it| Date::parse(it, format_description!("[year]-[month]-[day]")).ok());
    let (days_ago, rest) = match (date, text.strip_prefix("yesterday")) {
        (Some(_), _) => (0, text.get(10..)?.trim_start_matches('t')),
        (None, Some(rest)) => (1, rest),
        (None, None) => (0, text.trim_start_matches("today")),
    };
    let (clock, offset) = rest.split_at(rest.find(['z', 'u', '+', '-']).unwrap_or(rest.len()));
    let time = match clock.trim() {
        "" if rest.len() < text.len() => Time::MIDNIGHT,
        clock => time_of_day(clock)?,
    };
    let offset_at = |time| if offset.is_empty() { zone(time) } else { utc_offset(offset) };
    let day = OffsetDateTime::from_unix_timestamp(now + offset_at(now)? - days_ago * DAY).ok()?;
    let local = date.unwrap_or(day.date()).with_time(time).assume_utc().unix_timestamp();
    // When the clocks change, a local time is skipped or occurs twice. The earlier one undoes more.
    let candidates = [offset_at(local - DAY)?, offset_at(local + DAY)?].into_iter();
    candidates.filter(|it| offset_at(local - it) == Some(*it)).map(|it| local - it).min()
}

fn time_of_day(text: &str) -> Option<Time> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    fraction.parse::<u64>().ok()?;
    match whole.split(':').map(|it| it.parse().ok()).collect::<Option<Vec<u8>>>()?[..] {
        [hour, minute] => Time::from_hms(hour, minute, 0).ok(),
        [hour, minute, second] => Time::from_hms(hour, minute, second).ok(),
        _ => None,
    }
}

fn utc_offset(text: &str) -> Option<i64> {
    let (sign, digits) = match text.split_at_checked(1)? {
        ("+", digits) => (1, digits.replace(':', "")),
        ("-", digits) => (-1, digits.replace(':', "")),
        _ => return matches!(text, "z" | "utc").then_some(0),
    };
    let number = i64::from(digits.parse::<u16>().ok()?);
    let (hours, minutes) =
        if digits.len() <= 2 { (number, 0) } else { (number / 100, number % 100) };
    (hours < 24 && minutes < 60).then_some(sign * (hours * 3_600 + minutes * 60))
}

/// Returns the offset of this machine's time zone at `time`.
fn local_offset(time: i64) -> Option<i64> {
    let time = jiff::Timestamp::from_second(time).ok()?;
    Some(jiff::tz::TimeZone::system().to_offset(time).seconds().into())
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use crate::table::format_time;

    /// Parses `text` in Berlin, shortly after midnight on the day after the end of summer time.
    fn parse(text: &str) -> anyhow::Result<String> {
        let berlin = |time| {
            Some(if time < datetime!(2026-10-25 1:00 UTC).unix_timestamp() { 7_200 } else { 3_600 })
        };
        Ok(format_time(
            super::parse(text, datetime!(2026-10-25 23:30 UTC).unix_timestamp(), berlin)? * 1_000,
        ))
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("1h30m", "25 22:00:00"),
            ("-90s", "25 23:28:30"),
            (" 2 Days 1 hour ago ", "23 22:30:00"),
            ("0:05", "25 23:05:00"),
            ("today", "25 23:00:00"),
            ("14:05 UTC", "25 14:05:00"),
            ("yesterday 18:00", "25 17:00:00"),
            ("2026-10-20", "19 22:00:00"),
            ("2026-10-25 02:30", "25 00:30:00"),
            ("2026-10-20T14:05:09.123Z", "20 14:05:09"),
            ("2026-10-20 14:05:09Z", "20 14:05:09"),
            ("2026-10-20T14:05:09+05:30", "20 08:35:09"),
            ("2026-10-20 14:05 -0700", "20 21:05:00"),
        ] {
            assert_eq!(parse(text).unwrap(), format!("2026-10-{expected}Z"), "{text}");
        }
        assert_eq!(parse("@86400").unwrap(), "1970-01-02 00:00:00Z");
    }

    #[test]
    fn unclear_and_future_times_are_rejected() {
        for text in [
            "",
            "ago",
            "z",
            "5",
            "1 month",
            "0:05 pm",
            "0:05 CET",
            "01/02/2026",
            "2026-02-30",
            "9999w",
            "2026-10-2ü",
        ] {
            assert!(parse(text).unwrap_err().to_string().contains("not a valid time"), "{text}");
        }
        assert!(parse("14:05").unwrap_err().to_string().contains("in the future"));
    }
}
