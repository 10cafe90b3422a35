//! The text form of durations, which the configuration, the command line and the admin API share.

use std::time::Duration;

use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};
use jiff::{RoundMode, Span, SpanRelativeTo, SpanRound, Unit};

/// The error for text that is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// The text has the unit `M`, which means minutes in some tools and months in others.
    #[error(
        "'{0}' is not a valid duration: M can mean minutes or months, so write m for minutes or \
         use days"
    )]
    Ambiguous(String),
    /// The text is malformed, negative or too large, or has a unit without a fixed length.
    #[error(
        "'{0}' is not a valid duration: expected a value such as 250ms, 5s, 1.5h, 1h30m or 7 days, \
         with the largest unit first and no fraction of a day"
    )]
    Invalid(String),
}

/// Parses a duration such as `250ms`, `1.5h`, `1h30m` or `7 days`. A number without a unit means
/// seconds, and a day has 24 hours.
///
/// # Errors
/// Returns a [`ParseDurationError`] that shows the accepted forms.
pub fn parse_duration(text: &str) -> Result<Duration, ParseDurationError> {
    let invalid = || ParseDurationError::Invalid(text.to_owned());
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(ParseDurationError::Ambiguous(text.to_owned()));
    }
    // `1,500s` can have a decimal comma or a thousands separator, and `14:05:00` is a time of day.
    if text.contains([',', ':']) {
        return Err(invalid());
    }
    let unit = if text.contains(char::is_alphabetic) { "" } else { "s" };
    SpanParser::new()
        .parse_span(text.trim().to_ascii_lowercase() + unit)
        .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .and_then(Duration::try_from)
        .map_err(|_| invalid())
}

/// Formats a duration to the millisecond, such as `14d` or `1h30m`. Nodes compare their settings in
/// this form.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    format(duration, Unit::Millisecond, Spacing::None)
}

/// Formats a duration in at most two units, such as `3d 4h`, `7m 1s` or `12s`. It rounds down.
#[must_use]
pub fn format_seconds(seconds: u64) -> String {
    let smallest = match seconds {
        ..3_600 => Unit::Second,
        3_600..86_400 => Unit::Minute,
        86_400.. => Unit::Hour,
    };
    format(Duration::from_secs(seconds), smallest, Spacing::BetweenUnits)
}

fn format(duration: Duration, smallest: Unit, spacing: Spacing) -> String {
    let units = SpanRound::new().largest(Unit::Day).smallest(smallest).days_are_24_hours();
    match Span::try_from(duration).and_then(|span| span.round(units.mode(RoundMode::Trunc))) {
        Ok(span) => SpanPrinter::new().spacing(spacing).span_to_string(&span),
        // A span ends at 20,000 years.
        Err(_) => format!("{}s", duration.as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ParseDurationError, format_duration, format_seconds, parse_duration};

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;

    #[test]
    fn the_spellings_of_the_manual_and_their_relatives_are_parsed() {
        for (text, millis) in [
            ("0", 0),
            ("60", MINUTE),
            (" 0.5 ", 500),
            ("0s", 0),
            ("250ms", 250),
            ("30s", 30_000),
            ("90m", 90 * MINUTE),
            ("5min", 5 * MINUTE),
            ("90 minutes", 90 * MINUTE),
            ("24h", DAY),
            ("24H", DAY),
            ("1.5h", 90 * MINUTE),
            ("1h30m", 90 * MINUTE),
            ("2 hours", 2 * HOUR),
            ("2 hours 5 min", 125 * MINUTE),
            ("90d", 90 * DAY),
            ("1 day", DAY),
            ("7 days", 7 * DAY),
            ("3d 4h", 76 * HOUR),
            ("2w", 14 * DAY),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn durations_are_parsed_as_go_prints_them() {
        for (text, micros) in
            [("250µs", 250), ("1.5ms", 1_500), ("1m0.5s", 60_500_000), ("1h0m0s", 3_600_000_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_micros(micros)), "{text}");
        }
    }

    #[test]
    fn unclear_durations_are_rejected() {
        for text in ["1M", "5 M", "1h5M"] {
            assert_eq!(parse_duration(text), Err(ParseDurationError::Ambiguous(text.to_owned())));
        }
        let malformed = ["", " ", "soon", "h", "1h30", "1 2", "1,5h", "1,500", "14:05:00"];
        let out_of_range =
            ["-1s", "1h ago", "1 month", "1y", "9999999999h", "99999999999999999999d"];
        for text in malformed.into_iter().chain(out_of_range) {
            assert_eq!(parse_duration(text), Err(ParseDurationError::Invalid(text.to_owned())));
        }
    }

    #[test]
    fn formatted_durations_round_trip() {
        for text in ["0s", "250ms", "1h30m", "1d", "14d", "400d1s", "1m1s1ms"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
    }

    #[test]
    fn seconds_show_two_units() {
        assert_eq!(
            [0, 12, 60, 421, 7_559, 277_199, u64::MAX].map(format_seconds),
            ["0s", "12s", "1m", "7m 1s", "2h 5m", "3d 4h", "18446744073709551615s"]
        );
    }
}
