//! The parser of `--to`, which accepts absolute and relative times.

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;

use quorate_base::env::{Clock as _, OsClock};
use quorate_base::types::{ParseDurationError, parse_duration};

/// Works like [`parse`], with this machine's clock and time zone.
pub(crate) fn parse_now(text: &str) -> anyhow::Result<u64> {
    parse_at(text, OsClock::new().wall().0 / 1_000)
}

/// Works like [`parse`], with this machine's time zone.
pub(crate) fn parse_at(text: &str, now: u64) -> anyhow::Result<u64> {
    parse(text, Timestamp::from_second(i64::try_from(now)?)?, &TimeZone::system())
}

/// Returns the Unix time in seconds that `text` names, which must not be after `now`.
fn parse(text: &str, now: Timestamp, zone: &TimeZone) -> anyhow::Result<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let age = text.trim()[..lower.trim_end_matches("ago").len()].trim_start_matches('-');
    let seconds = match (lower.strip_prefix('@'), parse_duration(age)) {
        (Some(unix), _) => unix.parse().ok(),
        (None, Err(error @ ParseDurationError::Ambiguous(_))) => bail!(error),
        // A number without a unit could also be a year, an hour or a Unix time.
        (None, Ok(duration)) if age.contains(char::is_alphabetic) => {
            now.checked_sub(duration).ok().map(Timestamp::as_second)
        }
        (None, _) => absolute(&lower, now, zone).map(Timestamp::as_second),
    };
    ensure!(
        seconds <= Some(now.as_second()),
        "cannot restore to '{text}', which is in the future; check the time zone"
    );
    seconds.and_then(|it| u64::try_from(it).ok()).with_context(|| {
        format!(
            "'{text}' is not a valid time; use a form such as '90m', '2 hours ago', '14:05', \
             'yesterday 18:00', '2026-03-01 14:05' or '2026-03-01T14:05:00Z'"
        )
    })
}

/// Parses a day, a time of day or both, and an optional offset from UTC.
fn absolute(text: &str, now: Timestamp, local: &TimeZone) -> Option<Timestamp> {
    let date = text.get(..10).and_then(|it| Date::strptime("%F", it).ok());
    let rest = match date {
        Some(_) => text.get(10..)?.trim_start_matches('t'),
        None => text.strip_prefix("yesterday").or(text.strip_prefix("today")).unwrap_or(text),
    };
    let (clock, offset) = rest.split_at(rest.find(['z', 'u', '+', '-']).unwrap_or(rest.len()));
    let time = match clock.trim() {
        "" if rest.len() < text.len() => Time::midnight(),
        clock => ["%H:%M", "%H:%M:%S%.f"].iter().find_map(|it| Time::strptime(it, clock).ok())?,
    };
    let zone = match offset {
        "" => local.clone(),
        "z" | "utc" => TimeZone::UTC,
        _ if offset.starts_with(['+', '-']) => {
            DateTimeParser::new().parse_time_zone(offset).ok()?
        }
        _ => return None,
    };
    let today = zone.to_datetime(now).date();
    let day = if text.starts_with("yesterday") { today.yesterday().ok()? } else { today };
    let wanted = date.unwrap_or(day).to_datetime(time);
    // When the clocks change, a local time is skipped or occurs twice. The earlier one undoes more.
    zone.to_ambiguous_timestamp(wanted).earlier().ok().filter(|it| zone.to_datetime(*it) == wanted)
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use crate::table::format_time;

    /// Parses `text` in Berlin, shortly after midnight on the day after the end of summer time.
    fn parse(text: &str) -> anyhow::Result<String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3")?;
        Ok(format_time(super::parse(text, "2026-10-25T23:30:00Z".parse()?, &berlin)? * 1_000))
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("1h30m", "25 22:00:00"),
            ("1.5h", "25 22:00:00"),
            ("90m", "25 22:00:00"),
            ("90 minutes ago", "25 22:00:00"),
            ("2 hours ago", "25 21:30:00"),
            ("0:05:09", "25 23:05:09"),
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
            "2026-03-29 02:30",
            "0:05 UTC+2",
            "9999w",
            "2026-10-2ü",
        ] {
            assert!(parse(text).unwrap_err().to_string().contains("not a valid time"), "{text}");
        }
        assert!(parse("1M").unwrap_err().to_string().contains("minutes or months"));
        assert!(parse("14:05").unwrap_err().to_string().contains("in the future"));
    }
}
