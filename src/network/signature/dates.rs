//! Date formats used by HTTP, S3 documents and signatures.
//!
//! The module computes with civil times in UTC. A `jiff::Timestamp` ends before the last day of the
//! year 9999, which clients use for "never".

use std::time::{Duration, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::fmt::temporal::DateTimePrinter;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use quorate_base::env::UnixMillis;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);
/// The last second of the year 9999.
const SECONDS_MAX: u64 = 253_402_300_799;
const BASIC: &str = "%Y%m%dT%H%M%SZ";

/// Converts `time` to a date and time in UTC. A time after the year 9999 becomes its last moment.
pub fn utc(time: UnixMillis) -> DateTime {
    EPOCH.saturating_add(Duration::from_millis(time.0))
}

/// Formats `time` as an HTTP date: `Wed, 21 Oct 2015 07:28:00 GMT`.
pub fn http(time: UnixMillis) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(SECONDS_MAX.min(time.0 / 1000)))
}

/// Formats `time` as ISO 8601 with milliseconds: `2015-10-21T07:28:00.123Z`.
pub fn iso(time: UnixMillis) -> String {
    DateTimePrinter::new().precision(Some(3)).datetime_to_string(&utc(time)) + "Z"
}

/// Formats `time` as ISO 8601, truncated to the second: `2015-10-21T07:28:00.000Z`. Creation and
/// modification times use this form to match the precision of `Last-Modified`, because clients such
/// as `aws s3 sync --exact-timestamps` compare the two.
pub fn iso_seconds(time: UnixMillis) -> String {
    iso(UnixMillis(time.0 / 1000 * 1000))
}

/// Parses an HTTP date in any of its three forms (RFC 9110 §5.6.7), or an RFC 2822 date with a time
/// zone, into Unix seconds.
pub fn parse_http(text: &str) -> Option<i64> {
    let text = text.trim();
    match httpdate::parse_http_date(text) {
        Ok(time) => i64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_secs()).ok(),
        Err(_) => Some(
            DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text).ok()?.as_second(),
        ),
    }
}

/// Parses an RFC 3339 date into Unix milliseconds, which are negative before 1970.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(time.unix_timestamp() * 1000 + i64::from(time.millisecond()))
}

/// Parses an ISO 8601 date from an S3 document into Unix seconds.
pub fn parse_iso(text: &str) -> Option<i64> {
    Some(parse_rfc3339(text.trim())?.div_euclid(1000))
}

/// Parses an RFC 3339 date. Milliseconds are preserved, so a date from an earlier response parses
/// to the same value.
pub fn parse_iso_millis(text: &str) -> Option<UnixMillis> {
    u64::try_from(parse_rfc3339(text.trim())?).ok().map(UnixMillis)
}

/// Parses a signature date such as `20151021T072800Z` into Unix seconds.
pub fn parse_basic(text: &str) -> Option<i64> {
    // `strptime` also reads signs, spaces and numbers without their leading zeros.
    let is_padded = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let time = DateTime::strptime(BASIC, text).ok().filter(|_| is_padded)?;
    Some(time.duration_since(EPOCH).as_secs())
}

/// Formats Unix seconds as a signature date such as `20151021T072800Z`.
pub(crate) fn basic(seconds: i64) -> Option<String> {
    let time = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    jiff::fmt::strtime::format(BASIC, time).ok()
}

/// Converts `time` to Unix seconds, rounding down.
pub fn seconds(time: UnixMillis) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{basic, http, iso, iso_seconds, parse_basic, parse_http, parse_iso};
    use quorate_base::env::UnixMillis;

    /// Uses the examples from RFC 9110 §5.6.7.
    #[test]
    fn obsolete_date_formats_are_parsed() {
        for date in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Sun, 06 Nov 1994 09:49:37 +0100",
        ] {
            assert_eq!(parse_http(date), Some(784_111_777), "{date}");
        }
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_input_never_panics(
            text in "(Sun|Sunday|Mon)?,? ?[0-9]{0,2}[- ]?(Nov|Feb|Dec)?[- ]{0,2}[0-9]{0,4} ?[0-9:]{0,8} ?(GMT)?[0-9]{0,4}",
            other: String,
        ) {
            let _ = (parse_http(&text), parse_http(&other));
        }
    }

    #[test]
    fn the_last_second_of_the_year_9999_is_a_date() {
        let end = UnixMillis(253_402_300_799_000);

        assert_eq!(parse_iso("9999-12-31T23:59:59Z"), Some(253_402_300_799));
        assert_eq!(iso(end), "9999-12-31T23:59:59.000Z");
        assert_eq!([http(end), http(UnixMillis(u64::MAX))], ["Fri, 31 Dec 9999 23:59:59 GMT"; 2]);
        assert_eq!(parse_http(&http(end)), Some(253_402_300_799));
        assert_eq!([basic(i64::MIN), basic(i64::MAX)], [None, None]);
    }

    /// Stored policies and locks hold dates as their authors spelled them.
    #[test]
    fn every_spelling_of_rfc_3339_is_parsed() {
        for (text, millis) in [
            ("2040-01-01T00:00:00.0000000000Z", 2_208_988_800_000),
            ("2040-01-01t00:00:00.1239999999999z", 2_208_988_800_123),
            ("2040-01-01_00:00:00Z", 2_208_988_800_000),
            ("2040-01-01 00:00:00-00:00", 2_208_988_800_000),
            ("2016-12-31T23:59:60Z", 1_483_228_799_999),
            ("1969-12-31T23:59:59.5Z", -500),
        ] {
            assert_eq!(super::parse_rfc3339(text), Some(millis), "{text}");
        }
    }

    #[test]
    fn dates_need_their_full_form() {
        assert_eq!(parse_iso("2015-10-21T09:28:00.5+02:00"), Some(1_445_412_480));
        for text in ["2015-10-21", "2015-10-21T07:28:00", "2015-10-21T07:28Z", "20151021T072800Z"] {
            assert_eq!(parse_iso(text), None, "{text}");
        }
        for text in ["20151021T07280Z", "20151021T0728 0Z", "20151021T072800"] {
            assert_eq!(parse_basic(text), None, "{text}");
        }
    }

    #[test]
    fn all_formats_round_trip() {
        let time = UnixMillis(1_445_412_480_123);

        assert_eq!(http(time), "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(iso(time), "2015-10-21T07:28:00.123Z");
        assert_eq!(parse_http(&http(time)), Some(1_445_412_480));
        assert_eq!(parse_basic("20151021T072800Z"), Some(1_445_412_480));
        assert_eq!(basic(1_445_412_480).as_deref(), Some("20151021T072800Z"));
        assert_eq!(parse_iso(&iso(time)), Some(1_445_412_480));
        assert_eq!(parse_iso("2015-10-21T07:28:00Z"), Some(1_445_412_480));
        assert_eq!(iso_seconds(time), "2015-10-21T07:28:00.000Z");
        assert_eq!(parse_http("yesterday"), None);
        assert_eq!(parse_basic("20151321T072800Z"), None);
    }
}
